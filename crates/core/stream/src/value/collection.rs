//! What hashes, sets, sorted sets and lists have in common.

use rivermark_commands::command::ValueWrite;
use rivermark_commands::query::{RandomMembers, ValueRead};
use rivermark_commands::value::{ValueOutcome, ValueType};
use rivermark_commands::{Outcome, Rejection};
use rivermark_types::UnixMillis;

use super::deadlines::Deadlines;
use super::list::List;
use super::member::{Item, Member, MemberRef};
use super::packed::Packed;
use super::reply::{Written, array, bulk_or_nil, pairs};
use super::sorted_set::SortedSet;
use super::table::Table;
use super::{hash, sample, set};

/// An empty one gives the replies for a missing key.
#[derive(Clone, Debug)]
pub(crate) enum Collection {
    Hash(Table),
    Set(Table),
    SortedSet(SortedSet),
    List(List),
}

impl From<Packed> for Collection {
    fn from(packed: Packed) -> Self {
        match packed.value_type() {
            ValueType::Hash => Self::Hash(Table::Packed(packed)),
            ValueType::Set => Self::Set(Table::Packed(packed)),
            ValueType::SortedSet => Self::SortedSet(SortedSet::Packed(packed)),
            ValueType::List => Self::List(List::Packed(packed)),
            ValueType::String => unreachable!("a string is not packed"),
        }
    }
}

impl Collection {
    /// `None` for a string.
    pub fn new(kind: ValueType) -> Option<Self> {
        (kind != ValueType::String).then(|| Self::from(Packed::new(kind)))
    }

    pub fn value_type(&self) -> ValueType {
        match self {
            Self::Hash(_) => ValueType::Hash,
            Self::Set(_) => ValueType::Set,
            Self::SortedSet(_) => ValueType::SortedSet,
            Self::List(_) => ValueType::List,
        }
    }

    pub fn length(&self) -> usize {
        match self {
            Self::Hash(table) | Self::Set(table) => table.length(),
            Self::SortedSet(set) => set.length(),
            Self::List(list) => list.length(),
        }
    }

    #[inline]
    pub fn field_deadlines(&self) -> Option<&Deadlines> {
        if let Self::Hash(table) = self { table.deadlines() } else { None }
    }

    /// The size of all names and values.
    pub fn text_bytes(&self) -> usize {
        match self {
            Self::Hash(table) | Self::Set(table) => table.text_bytes(),
            Self::SortedSet(set) => set.text_bytes(),
            Self::List(list) => list.text_bytes(),
        }
    }

    /// # Errors
    /// The collection is not packed, and is returned.
    pub(super) fn into_packed(self) -> Result<Packed, Self> {
        match self {
            Self::Hash(Table::Packed(packed))
            | Self::Set(Table::Packed(packed))
            | Self::SortedSet(SortedSet::Packed(packed))
            | Self::List(List::Packed(packed)) => Ok(packed),
            tree => Err(tree),
        }
    }

    pub fn members_from(&self, position: usize) -> Box<dyn Iterator<Item = MemberRef<'_>> + Send + '_> {
        match self {
            Self::Hash(table) | Self::Set(table) => Box::new(table.members_from(position)),
            Self::SortedSet(set) => Box::new(set.members_from(position)),
            Self::List(list) => Box::new(list.members_from(position)),
        }
    }

    /// Adds the member of a record. Returns false if it cannot follow those before it.
    pub fn push(&mut self, member: &Member) -> bool {
        match self {
            Self::Hash(table) => table.push(member),
            Self::Set(table) => member.value.is_empty() && table.push(member),
            Self::SortedSet(set) => set.push(member),
            Self::List(list) => {
                list.push_back(Item::Shared(&member.name));
                true
            }
        }
    }

    /// `None` if the write is for another type.
    pub fn write(&mut self, write: &ValueWrite, now: UnixMillis) -> Option<Written> {
        match (self, write) {
            (Self::Hash(table), ValueWrite::Hash(write)) => Some(hash::write(table, write, now)),
            (Self::Set(table), ValueWrite::Set(write)) => Some(set::write(table, write)),
            (Self::SortedSet(set), ValueWrite::SortedSet(write)) => Some(set.write(write)),
            (Self::List(list), ValueWrite::List(write)) => Some(list.write(write)),
            _ => None,
        }
    }

    /// `None` if the read is for another type.
    pub fn read(&self, read: &ValueRead, now: UnixMillis) -> Option<Result<Outcome, Rejection>> {
        match (self, read) {
            (Self::Hash(table), ValueRead::Hash(read)) => Some(hash::reads::read(table, read, now)),
            (Self::Set(table), ValueRead::Set(read)) => Some(set::read(table, read)),
            (Self::SortedSet(set), ValueRead::SortedSet(read)) => Some(set.read(read)),
            (Self::List(list), ValueRead::List(read)) => Some(list.read(read)),
            (Self::Hash(table), ValueRead::Random(random)) if table.deadlines().is_some() => {
                let mut alive = table.clone();
                alive.remove_expired(now, usize::MAX);
                Self::Hash(alive).random(random)
            }
            (_, ValueRead::Random(random)) => self.random(random),
            _ => None,
        }
    }

    fn random(
        &self,
        &RandomMembers { count, with_values, seed, .. }: &RandomMembers,
    ) -> Option<Result<Outcome, Rejection>> {
        let choose =
            if count.is_some_and(|count| count < 0) { sample::with_repeats } else { sample::distinct };
        let positions = choose(self.length(), count.map_or(1, i64::unsigned_abs), seed);
        if count.is_none() {
            let member = positions.first().and_then(|position| self.members_from(*position).next());
            return Some(Ok(bulk_or_nil(member.map(|it| it.name))));
        }
        match self {
            Self::Hash(table) if with_values => Some(
                pairs(positions.iter().map(|it| table.nth(*it))).map(|all| ValueOutcome::Pairs(all).into()),
            ),
            Self::Hash(table) | Self::Set(table) => {
                Some(array(positions.iter().map(|it| Some(table.nth(*it).name))))
            }
            Self::SortedSet(set) => Some(set.at_ranks(&positions, with_values)),
            Self::List(_) => None,
        }
    }
}
