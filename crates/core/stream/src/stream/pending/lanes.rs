//! Lanes: the pending entries that have the same value in their group's ORDERFIELD.
//!
//! A member is *queued* until the others are gone. Invariant: the first member of a lane is not queued.

use rivermark_commands::codec::{DecodeError, Reader, WireValue};
use rivermark_types::EntryId;

use super::{Owner, Pending, PendingRecord};
use crate::chunk_map::ChunkMap;
use crate::digest::Digest;

/// A hash of the value. It is stored, so that an XACK reads no entry. A collision only makes two keys wait for each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Lane(u64);

/// In a lane, the queued members come last.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Member {
    lane: Lane,
    is_queued: bool,
    id: EntryId,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Lanes {
    of_entry: ChunkMap<EntryId, Lane>,
    members: ChunkMap<Member, ()>,
}

/// A lane that has queued entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Backlog {
    /// The entry that holds up the others.
    pub first: EntryId,
    pub first_queued: EntryId,
    pub queued: u64,
}

impl Lane {
    pub fn of(value: &[u8]) -> Self {
        let mut digest = Digest::default();
        digest.update(value);
        Self(digest.value())
    }
}

impl WireValue for Lane {
    fn encode(&self, out: &mut Vec<u8>) {
        self.0.encode(out);
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        u64::decode(reader).map(Self)
    }
}

impl Lanes {
    pub fn len(&self) -> usize {
        self.of_entry.len()
    }

    /// Must be called when a record is queued, or ceases to be.
    pub fn set_queued(&mut self, id: EntryId, is_queued: bool) {
        if let Some(&lane) = self.of_entry.get(&id) {
            self.members.remove(&Member { lane, is_queued: !is_queued, id });
            self.members.insert(Member { lane, is_queued, id }, ());
        }
    }

    fn first(&self, lane: Lane) -> Option<Member> {
        let mut members = self.members.iter_from(Member { lane, is_queued: false, id: EntryId::MIN });
        members.next().map(|(member, ())| *member).filter(|member| member.lane == lane)
    }
}

impl Pending {
    pub fn lane_of(&self, id: EntryId) -> Option<Lane> {
        self.lanes.as_ref()?.of_entry.get(&id).copied()
    }

    pub fn is_occupied(&self, lane: Lane) -> bool {
        self.first_in(lane).is_some()
    }

    /// Adds a pending entry that is in no lane to one, in its present state.
    pub fn join(&mut self, id: EntryId, lane: Lane) {
        let Some(is_queued) = self.get(id).map(PendingRecord::is_queued) else { return };
        let lanes = self.lanes.get_or_insert_default();
        lanes.of_entry.insert(id, lane);
        lanes.members.insert(Member { lane, is_queued, id }, ());
    }

    /// Makes an entry that is not pending wait for its turn in a lane. It goes before a later one that has not been delivered.
    pub fn enqueue(&mut self, id: EntryId, lane: Lane) {
        let is_unstarted = |id| self.get(id).is_some_and(PendingRecord::is_unstarted);
        let first = self.first_in(lane).map(|first| first.id);
        if let Some(later) = first.filter(|first| id < *first && is_unstarted(*first)) {
            self.insert(later, PendingRecord::QUEUED);
        }
        self.insert(id, PendingRecord::QUEUED);
        self.join(id, lane);
        self.advance(lane);
    }

    /// Replaces all lanes. The queued entries that then have nothing to wait for become ready, by id.
    pub fn set_lanes(&mut self, members: Vec<(EntryId, Lane)>) {
        self.clear_lanes();
        members.into_iter().for_each(|(id, lane)| self.join(id, lane));
        for id in self.queued_ids().collect::<Vec<_>>() {
            match self.lane_of(id) {
                Some(lane) => self.advance(lane),
                None => _ = self.insert_unowned(id, 0),
            }
        }
    }

    /// The queued entries stay so until [`Self::set_lanes`].
    pub fn clear_lanes(&mut self) {
        self.lanes = None;
    }

    pub fn queued_ids(&self) -> impl Iterator<Item = EntryId> {
        let queued = self.iter().filter(|(_, record)| record.owner == Owner::Queued);
        queued.map(|(id, _)| *id).take(self.queued as usize)
    }

    /// The members of all lanes that are not queued.
    pub fn lane_heads(&self) -> impl Iterator<Item = (EntryId, Lane)> {
        self.members().filter(|member| !member.is_queued).map(|member| (member.id, member.lane))
    }

    pub fn backlogs(&self) -> impl Iterator<Item = Backlog> {
        let mut members = self.members().peekable();
        let lanes = std::iter::from_fn(move || {
            let first = members.next()?;
            let own = std::iter::from_fn(|| members.next_if(|member| member.lane == first.lane));
            let mut queued = own.filter(|member| member.is_queued);
            let backlog = |next: Member| Backlog { first: first.id, first_queued: next.id, queued: 0 };
            Some(queued.next().map(backlog).map(|it| Backlog { queued: 1 + queued.count() as u64, ..it }))
        });
        lanes.flatten()
    }

    pub(super) fn leave_lane(&mut self, id: EntryId, is_queued: bool) {
        let Some(lanes) = &mut self.lanes else { return };
        let Some(lane) = lanes.of_entry.remove(&id) else { return };
        lanes.members.remove(&Member { lane, is_queued, id });
        self.advance(lane);
    }

    pub(super) fn lanes_are_valid(&self) -> bool {
        let is_indexed = |Member { lane, is_queued, id }| {
            self.lane_of(id) == Some(lane)
                && self.get(id).map(PendingRecord::is_queued) == Some(is_queued)
                && self.first_in(lane).is_some_and(|first| !first.is_queued)
        };
        self.members().all(is_indexed)
            && self.members().count() == self.lanes.as_ref().map_or(0, |it| it.len())
    }

    /// Makes the first entry of a lane ready, if all of them are queued.
    fn advance(&mut self, lane: Lane) {
        if let Some(first) = self.first_in(lane).filter(|first| first.is_queued) {
            self.insert_unowned(first.id, 0);
        }
    }

    fn first_in(&self, lane: Lane) -> Option<Member> {
        self.lanes.as_ref()?.first(lane)
    }

    fn members(&self) -> impl Iterator<Item = Member> {
        self.lanes.iter().flat_map(|lanes| lanes.members.iter()).map(|(member, ())| *member)
    }
}
