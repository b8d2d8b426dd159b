//! A dead letter: the fields of an entry that a group has given up, followed by fields that say where it came from and why.

use rivermark_types::EntryId;

use crate::command::GroupRef;
use crate::fields::Fields;

pub const STREAM: &str = "dead-letter-stream";
pub const GROUP: &str = "dead-letter-group";
pub const ID: &str = "dead-letter-id";
pub const REASON: &str = "dead-letter-reason";
pub const DELIVERIES: &str = "dead-letter-deliveries";
pub const CONSUMER: &str = "dead-letter-consumer";
const ALL: [&str; 6] = [STREAM, GROUP, ID, REASON, DELIVERIES, CONSUMER];

type Pair<'a> = (&'a [u8], &'a [u8]);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    MaxDeliver,
    /// XNACK FATAL.
    Fatal,
}

/// The last delivery of an entry.
#[derive(Clone, Copy, Debug)]
pub struct Failure<'a> {
    pub source: &'a GroupRef,
    pub id: EntryId,
    pub reason: Reason,
    pub deliveries: u64,
    /// Empty if no consumer had the entry.
    pub consumer: &'a [u8],
}

impl Failure<'_> {
    /// The fields of the letter. An entry that is a letter already keeps its origin.
    pub fn letter(&self, entry: &[Pair<'_>]) -> Fields {
        if own_count(entry.iter().copied()).is_some() {
            return Fields::from_pairs(entry.iter().copied());
        }
        let (id, deliveries) = (self.id.to_string(), self.deliveries.to_string());
        let reason = match self.reason {
            Reason::MaxDeliver => "max-deliver",
            Reason::Fatal => "fatal",
        };
        let values: [&[u8]; 6] = [
            self.source.key.name(),
            self.source.group.as_bytes(),
            id.as_bytes(),
            reason.as_bytes(),
            deliveries.as_bytes(),
            self.consumer,
        ];
        let mut pairs = entry.to_vec();
        pairs.extend(ALL.map(str::as_bytes).into_iter().zip(values));
        Fields::from_pairs(pairs)
    }
}

/// The last value of a field, because a letter's own fields follow those of the entry.
pub fn value<'a>(letter: impl Iterator<Item = Pair<'a>>, field: &str) -> Option<&'a [u8]> {
    letter.filter(|(name, _)| *name == field.as_bytes()).last().map(|(_, value)| value)
}

/// How many fields the original entry has, if these are the fields of a letter. An entry may use the same names.
pub fn own_count<'a>(letter: impl Iterator<Item = Pair<'a>> + Clone) -> Option<usize> {
    let own = letter.clone().count().checked_sub(ALL.len()).filter(|own| *own > 0)?;
    letter.skip(own).map(|(field, _)| field).eq(ALL.map(str::as_bytes)).then_some(own)
}

/// The id of the original entry, if these are the fields of a letter from this group.
pub fn original_id<'a>(letter: impl Iterator<Item = Pair<'a>> + Clone, source: &GroupRef) -> Option<EntryId> {
    let added = letter.clone().skip(own_count(letter)?);
    let is_of_group = value(added.clone(), STREAM)? == source.key.name()
        && value(added.clone(), GROUP)? == source.group.as_bytes();
    EntryId::parse(value(added, ID)?, 0).ok().filter(|_| is_of_group)
}

/// The fields of the original entry.
pub fn original_fields(letter: &Fields) -> Fields {
    Fields::from_pairs(letter.iter().take(own_count(letter.iter()).unwrap_or(usize::MAX)))
}
