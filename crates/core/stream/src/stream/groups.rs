//! The groups of a stream. Every change goes through here, so their size and timers are known without visiting them.

use std::ops::{Deref, DerefMut, Index};
use std::sync::Arc;

use rivermark_types::{GroupName, UnixMillis};

use crate::chunk_map::ChunkMap;
use crate::stream::group::Group;
use crate::timers::{Timer, TimerIndex, Timers};

#[derive(Clone, Debug, Default)]
pub(crate) struct Groups {
    /// Most streams have one group, for which a `BTreeMap` would reserve room for eleven.
    by_name: ChunkMap<GroupName, Arc<Group>>,
    totals: Totals,
}

#[derive(Clone, Debug, Default)]
struct Totals {
    bytes: usize,
    /// Present only while it has content, because millions of streams have none.
    extras: Option<Arc<Extras>>,
}

#[derive(Clone, Debug, Default)]
struct Extras {
    /// How many groups have one.
    policies: usize,
    timers: TimerIndex<GroupName>,
    /// Set if a cursor may be ahead of the stream. It only saves looking, so replicas need not agree on it.
    may_be_ahead: bool,
    /// Set if a group may have its own copy of a job, which outlives its policy.
    may_have_copies: bool,
}

/// The name and the timers of a group with a policy.
type Indexed = Option<Box<(GroupName, Timers)>>;

#[inline]
fn indexed(group: &Group) -> Indexed {
    group.policy.as_ref().map(|policy| Box::new((policy.name.clone(), group.timers())))
}

impl Totals {
    fn add(&mut self, group: &Group) {
        self.bytes += group.memory_bytes();
        self.note_hints(group);
        self.update_timers(&None, &indexed(group));
    }

    #[inline]
    fn note_hints(&mut self, group: &Group) {
        let is_ahead = group.lacks_position();
        let has_copies = group.jobs.memory_bytes() > 0;
        if is_ahead || has_copies {
            let extras = Arc::make_mut(self.extras.get_or_insert_default());
            extras.may_be_ahead |= is_ahead;
            extras.may_have_copies |= has_copies;
        }
    }

    fn remove(&mut self, group: &Group) {
        self.bytes -= group.memory_bytes();
        self.update_timers(&indexed(group), &None);
    }

    #[cold]
    fn update_timers(&mut self, before: &Indexed, after: &Indexed) {
        let Some((name, _)) = before.as_deref().or(after.as_deref()).filter(|_| before != after) else {
            return;
        };
        let timers = |indexed: &Indexed| indexed.as_ref().map_or(Timers::NONE, |indexed| indexed.1);
        let extras = Arc::make_mut(self.extras.get_or_insert_default());
        extras.timers.update(name, &timers(before), &timers(after));
        extras.policies = extras.policies + usize::from(after.is_some()) - usize::from(before.is_some());
        self.extras.take_if(|extras| extras.policies == 0 && !extras.may_be_ahead && !extras.may_have_copies);
    }
}

impl Index<&GroupName> for Groups {
    type Output = Arc<Group>;

    fn index(&self, name: &GroupName) -> &Arc<Group> {
        self.get(name).expect("the group exists")
    }
}

impl Groups {
    pub fn len(&self) -> usize {
        self.by_name.len()
    }

    pub fn is_empty(&self) -> bool {
        self.by_name.is_empty()
    }

    pub fn get(&self, name: &GroupName) -> Option<&Arc<Group>> {
        self.by_name.get(name)
    }

    pub fn contains_key(&self, name: &GroupName) -> bool {
        self.by_name.contains_key(name)
    }

    /// In name order.
    pub fn iter(
        &self,
    ) -> impl DoubleEndedIterator<Item = (&GroupName, &Arc<Group>)> + ExactSizeIterator + Clone {
        self.by_name.iter().map(|(name, group)| (name, group))
    }

    pub fn keys(&self) -> impl Iterator<Item = &GroupName> {
        self.iter().map(|(name, _)| name)
    }

    pub fn values(&self) -> impl Iterator<Item = &Arc<Group>> {
        self.iter().map(|(_, group)| group)
    }

    pub fn memory_bytes(&self) -> usize {
        self.totals.bytes
    }

    #[inline]
    pub fn have_policies(&self) -> bool {
        self.totals.extras.as_ref().is_some_and(|extras| extras.policies > 0)
    }

    #[inline]
    pub fn may_be_ahead(&self) -> bool {
        self.totals.extras.as_ref().is_some_and(|extras| extras.may_be_ahead)
    }

    #[inline]
    pub fn may_have_copies(&self) -> bool {
        self.totals.extras.as_ref().is_some_and(|extras| extras.may_have_copies)
    }

    pub fn recheck_ahead(&mut self) {
        if let Some(extras) = &mut self.totals.extras {
            Arc::make_mut(extras).may_be_ahead = self.by_name.iter().any(|(_, group)| group.lacks_position());
        }
    }

    pub fn earliest_timers(&self) -> Timers {
        self.totals.extras.as_ref().map_or(Timers::NONE, |extras| extras.timers.earliest())
    }

    pub fn due(&self, kind: Timer, now: UnixMillis) -> impl Iterator<Item = &GroupName> {
        self.totals.extras.iter().flat_map(move |extras| extras.timers.due(kind, now))
    }

    /// Whether the totals agree with the groups.
    pub fn are_valid(&self) -> bool {
        let Extras { policies, timers, .. } = self.totals.extras.as_deref().cloned().unwrap_or_default();
        self.values().map(|group| group.memory_bytes()).sum::<usize>() == self.totals.bytes
            && self.values().filter(|group| group.policy.is_some()).count() == policies
            && timers.matches(self.iter().map(|(name, group)| (name, group.timers())))
    }

    /// False if the name is taken.
    pub fn insert(&mut self, name: GroupName, group: Group) -> bool {
        if self.contains_key(&name) {
            return false;
        }
        self.totals.add(&group);
        self.by_name.insert(name, Arc::new(group));
        true
    }

    pub fn remove(&mut self, name: &GroupName) -> Option<Arc<Group>> {
        let group = self.by_name.remove(name)?;
        self.totals.remove(&group);
        Some(group)
    }

    pub fn pop_last(&mut self) -> Option<(GroupName, Arc<Group>)> {
        let (name, group) = self.by_name.remove_at(self.len().checked_sub(1)?);
        self.totals.remove(&group);
        Some((name, group))
    }

    pub fn get_mut(&mut self, name: &GroupName) -> Option<GroupMut<'_>> {
        self.by_name.get_mut(name).map(|group| GroupMut::new(group, &mut self.totals))
    }

    /// Changes the groups that match the predicate. The others stay shared with snapshots.
    pub fn change_where(&mut self, predicate: impl Fn(&Group) -> bool, mut change: impl FnMut(&mut Group)) {
        self.by_name.change_where(
            |group| predicate(group),
            |group| change(&mut GroupMut::new(group, &mut self.totals)),
        );
    }
}

/// Mutable access to a group. Its size is recounted, and its timers are indexed again, when this is dropped.
pub(crate) struct GroupMut<'a> {
    group: &'a mut Group,
    totals: &'a mut Totals,
    before: Indexed,
}

impl<'a> GroupMut<'a> {
    fn new(group: &'a mut Arc<Group>, totals: &'a mut Totals) -> Self {
        totals.bytes -= group.memory_bytes();
        Self { before: indexed(group), group: Arc::make_mut(group), totals }
    }
}

impl Drop for GroupMut<'_> {
    fn drop(&mut self) {
        debug_assert!(self.group.is_balanced(), "the account of a group balances");
        self.totals.bytes += self.group.memory_bytes();
        self.totals.note_hints(self.group);
        if self.before.is_some() || self.group.policy.is_some() {
            self.totals.update_timers(&self.before, &indexed(self.group));
        }
    }
}

impl Deref for GroupMut<'_> {
    type Target = Group;

    fn deref(&self) -> &Group {
        self.group
    }
}

impl DerefMut for GroupMut<'_> {
    fn deref_mut(&mut self) -> &mut Group {
        self.group
    }
}
