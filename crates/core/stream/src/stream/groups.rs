//! The groups of a stream. Every change goes through here, so their size is known without visiting them.

use std::collections::BTreeMap;
use std::ops::{Deref, DerefMut};
use std::sync::Arc;

use rivermark_types::GroupName;

use crate::stream::group::Group;

#[derive(Clone, Debug, Default)]
pub(crate) struct Groups {
    by_name: BTreeMap<GroupName, Arc<Group>>,
    bytes: usize,
}

impl Deref for Groups {
    type Target = BTreeMap<GroupName, Arc<Group>>;

    fn deref(&self) -> &Self::Target {
        &self.by_name
    }
}

impl Groups {
    pub fn memory_bytes(&self) -> usize {
        self.bytes
    }

    pub fn insert(&mut self, name: GroupName, group: Arc<Group>) -> Option<Arc<Group>> {
        self.bytes += group.memory_bytes();
        self.by_name.insert(name, group).inspect(|replaced| self.bytes -= replaced.memory_bytes())
    }

    pub fn remove(&mut self, name: &GroupName) -> Option<Arc<Group>> {
        self.by_name.remove(name).inspect(|group| self.bytes -= group.memory_bytes())
    }

    pub fn pop_last(&mut self) -> Option<(GroupName, Arc<Group>)> {
        self.by_name.pop_last().inspect(|(_, group)| self.bytes -= group.memory_bytes())
    }

    pub fn get_mut(&mut self, name: &GroupName) -> Option<GroupMut<'_>> {
        self.by_name.get_mut(name).map(|group| GroupMut::new(group, &mut self.bytes))
    }

    /// Changes the groups that match the predicate. The others stay shared with snapshots.
    pub fn change_where(&mut self, predicate: impl Fn(&Group) -> bool, mut change: impl FnMut(&mut Group)) {
        for group in self.by_name.values_mut().filter(|group| predicate(group)) {
            change(&mut GroupMut::new(group, &mut self.bytes));
        }
    }
}

/// Mutable access to a group. Its size is recounted when this is dropped.
pub(crate) struct GroupMut<'a> {
    group: &'a mut Group,
    bytes: &'a mut usize,
}

impl<'a> GroupMut<'a> {
    fn new(group: &'a mut Arc<Group>, bytes: &'a mut usize) -> Self {
        *bytes -= group.memory_bytes();
        Self { group: Arc::make_mut(group), bytes }
    }
}

impl Drop for GroupMut<'_> {
    fn drop(&mut self) {
        *self.bytes += self.group.memory_bytes();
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
