//! The groups of a stream. Every change goes through here, so their size and alarms are known without visiting them.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::ops::{Deref, DerefMut};
use std::sync::Arc;

use rivermark_types::{GroupName, UnixMillis};

use crate::alarms::{Alarm, AlarmIndex, Alarms};
use crate::stream::group::Group;

#[derive(Clone, Debug, Default)]
pub(crate) struct Groups {
    by_name: BTreeMap<GroupName, Arc<Group>>,
    totals: Totals,
}

#[derive(Clone, Debug, Default)]
struct Totals {
    bytes: usize,
    /// Set if a cursor may be ahead of the stream. It only saves looking, so replicas need not agree on it.
    may_be_ahead: bool,
    /// The same if a group may have its own copy of a job, which outlives its policy.
    may_have_copies: bool,
    /// Present only while a group has a policy.
    policies: Option<Arc<Policies>>,
}

#[derive(Clone, Debug, Default)]
struct Policies {
    count: usize,
    alarms: AlarmIndex<GroupName>,
}

/// The name and the alarms of a group with a policy.
type Indexed = Option<Box<(GroupName, Alarms)>>;

#[inline]
fn indexed(group: &Group) -> Indexed {
    group.policy.as_ref().map(|policy| Box::new((policy.name.clone(), group.alarms())))
}

impl Totals {
    fn add(&mut self, group: &Group) {
        self.bytes += group.memory_bytes();
        self.may_be_ahead |= group.lacks_position();
        self.may_have_copies |= group.jobs.memory_bytes() > 0;
        self.update_alarms(&None, &indexed(group));
    }

    fn remove(&mut self, group: &Group) {
        self.bytes -= group.memory_bytes();
        self.update_alarms(&indexed(group), &None);
    }

    #[cold]
    fn update_alarms(&mut self, before: &Indexed, after: &Indexed) {
        let Some((name, _)) = before.as_deref().or(after.as_deref()).filter(|_| before != after) else {
            return;
        };
        let alarms = |indexed: &Indexed| indexed.as_ref().map_or(Alarms::NONE, |indexed| indexed.1);
        let policies = Arc::make_mut(self.policies.get_or_insert_default());
        policies.alarms.update(name, &alarms(before), &alarms(after));
        policies.count = policies.count + usize::from(after.is_some()) - usize::from(before.is_some());
        self.policies.take_if(|policies| policies.count == 0);
    }
}

impl Deref for Groups {
    type Target = BTreeMap<GroupName, Arc<Group>>;

    fn deref(&self) -> &Self::Target {
        &self.by_name
    }
}

impl Groups {
    pub fn memory_bytes(&self) -> usize {
        self.totals.bytes
    }

    #[inline]
    pub fn have_policies(&self) -> bool {
        self.totals.policies.is_some()
    }

    #[inline]
    pub fn may_be_ahead(&self) -> bool {
        self.totals.may_be_ahead
    }

    #[inline]
    pub fn may_have_copies(&self) -> bool {
        self.totals.may_have_copies
    }

    pub fn recheck_ahead(&mut self) {
        self.totals.may_be_ahead = self.values().any(|group| group.lacks_position());
    }

    pub fn earliest_alarms(&self) -> Alarms {
        self.totals.policies.as_ref().map_or(Alarms::NONE, |policies| policies.alarms.earliest())
    }

    pub fn due(&self, kind: Alarm, now: UnixMillis) -> impl Iterator<Item = &GroupName> {
        self.totals.policies.iter().flat_map(move |policies| policies.alarms.due(kind, now))
    }

    /// Whether the totals agree with the groups.
    pub fn are_valid(&self) -> bool {
        let Policies { count, alarms } = self.totals.policies.as_deref().cloned().unwrap_or_default();
        self.values().map(|group| group.memory_bytes()).sum::<usize>() == self.totals.bytes
            && self.values().filter(|group| group.policy.is_some()).count() == count
            && alarms.matches(self.iter().map(|(name, group)| (name, group.alarms())))
    }

    /// False if the name is taken.
    pub fn insert(&mut self, name: GroupName, group: Group) -> bool {
        let Entry::Vacant(vacant) = self.by_name.entry(name) else { return false };
        self.totals.add(vacant.insert(Arc::new(group)));
        true
    }

    pub fn remove(&mut self, name: &GroupName) -> Option<Arc<Group>> {
        self.by_name.remove(name).inspect(|group| self.totals.remove(group))
    }

    pub fn pop_last(&mut self) -> Option<(GroupName, Arc<Group>)> {
        self.by_name.pop_last().inspect(|(_, group)| self.totals.remove(group))
    }

    pub fn get_mut(&mut self, name: &GroupName) -> Option<GroupMut<'_>> {
        self.by_name.get_mut(name).map(|group| GroupMut::new(group, &mut self.totals))
    }

    /// Changes the groups that match the predicate. The others stay shared with snapshots.
    pub fn change_where(&mut self, predicate: impl Fn(&Group) -> bool, mut change: impl FnMut(&mut Group)) {
        for group in self.by_name.values_mut().filter(|group| predicate(group)) {
            change(&mut GroupMut::new(group, &mut self.totals));
        }
    }
}

/// Mutable access to a group. Its size is recounted, and its alarms are indexed again, when this is dropped.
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
        self.totals.may_be_ahead |= self.group.lacks_position();
        self.totals.may_have_copies |= self.group.jobs.memory_bytes() > 0;
        if self.before.is_some() || self.group.policy.is_some() {
            self.totals.update_alarms(&self.before, &indexed(self.group));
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
