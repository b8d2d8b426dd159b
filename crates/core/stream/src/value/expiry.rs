//! The expiry of a value's fields. Only a hash has any.

use std::sync::Arc;

use bytes::Bytes;
use rivermark_types::UnixMillis;

use super::collection::Collection;
use super::deadlines::Deadlines;
use super::member::MemberRef;
use super::table::Table;
use super::{Contents, Value};

impl Value {
    /// `None` if no field has one.
    #[inline]
    pub fn field_deadlines(&self) -> Option<&Deadlines> {
        let Contents::Unpacked(collection) = &self.contents else { return None };
        collection.field_deadlines()
    }

    pub fn next_field_deadline(&self) -> Option<UnixMillis> {
        self.field_deadlines()?.next().map(|(deadline, _)| deadline)
    }

    /// How many fields have expired, and are not removed yet.
    #[inline]
    pub fn count_expired_fields(&self, now: UnixMillis) -> usize {
        self.field_deadlines().map_or(0, |deadlines| deadlines.count_expired(now))
    }

    /// A hash is gone with its last field.
    #[inline]
    pub fn have_all_fields_expired(&self, now: UnixMillis) -> bool {
        self.field_deadlines().is_some_and(|deadlines| deadlines.count_expired(now) == self.length())
    }

    /// Returns how many it has removed.
    pub fn remove_expired_fields(&mut self, now: UnixMillis, count: usize) -> usize {
        self.change_hash(|table| table.remove_expired(now, count)).unwrap_or(0)
    }

    /// Those of these fields that have expired.
    pub fn expired_among<'a>(&self, fields: impl Iterator<Item = &'a Bytes>, now: UnixMillis) -> Vec<Bytes> {
        let collection = self.collection().filter(|_| self.count_expired_fields(now) > 0);
        let Some(Collection::Hash(table)) = collection.as_deref() else { return Vec::new() };
        fields.filter(|field| table.member(field).is_some_and(|it| it.has_expired(now))).cloned().collect()
    }

    /// Whether it is a hash with just this field, down to its number and its deadline.
    pub fn has_field(&self, field: MemberRef<'_>) -> bool {
        matches!(self.collection().as_deref(), Some(Collection::Hash(table)) if table.member(&field.name) == Some(field))
    }

    /// Returns how many it has removed.
    pub fn remove_fields(&mut self, fields: &[Bytes]) -> usize {
        self.change_hash(|table| table.remove_all(fields)).unwrap_or(0)
    }

    /// See [`Deadlines::is_suspended`].
    pub fn suspend_field_expiry(&mut self, is_suspended: bool) {
        if self.field_deadlines().is_some_and(|deadlines| deadlines.is_suspended != is_suspended)
            && let Contents::Unpacked(collection) = &mut self.contents
            && let Collection::Hash(table) = Arc::make_mut(collection)
            && let Some(deadlines) = table.deadlines_mut()
        {
            deadlines.is_suspended = is_suspended;
        }
    }

    pub fn change_field_deadlines(&mut self, change: impl Fn(&mut UnixMillis)) {
        let Some(before) = self.field_deadlines().map(|deadlines| deadlines.by_number().clone()) else {
            return;
        };
        self.change_hash(|table| {
            for &(number, mut deadline) in before.iter() {
                change(&mut deadline);
                table.set_deadline(number, Some(deadline));
            }
        });
    }

    fn change_hash<T>(&mut self, change: impl FnOnce(&mut Table) -> T) -> Option<T> {
        self.change_collection(
            |it| if let Collection::Hash(table) = it { Some(change(table)) } else { None },
        )?
    }
}
