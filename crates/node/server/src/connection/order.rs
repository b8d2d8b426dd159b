//! Decides which requests of a connection may be in flight together without a reordering that matters to the client.
//!
//! A shard keeps the order of a connection's writes, but shards know nothing of each other. So requests for different shards
//! overlap only if all are XADDs, all are XACKs or all are reads. In a run of XADDs and XACKs, the XACKs are held back until the
//! XADDs are applied: a late XACK costs at most a redelivery, and an early one can lose a job. With `pipeline-order strict`,
//! requests for different shards never overlap.
//!
//! Nor do requests that were planned for different slot maps: a migration may have refused the earlier one, which is then planned
//! again, while the later one is already at the new owner of their key.

use rivermark_cluster::settings::PipelineOrder;
use rivermark_commands::Command;
use rivermark_commands::command::References;
use rivermark_raft::mutants::{self, Mutant};
use rivermark_types::ShardId;

/// The class of a set of requests, and the shard that they go to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Footprint {
    pub class: Class,
    /// `None` if there are several.
    shard: Option<ShardId>,
    /// The epoch of the slot map that they were planned for.
    slot_map: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Class {
    Adds,
    Acks,
    AddsAndAcks,
    Reads,
    /// At least one request overlaps with nothing on another shard.
    Ordered,
}

impl Footprint {
    pub fn of_write(shard: ShardId, command: &Command, order: PipelineOrder) -> Self {
        // The result of a trim with ACKED or DELREF depends on the XACKs before it.
        let is_add = matches!(command, Command::XAdd(add) if add.trim.is_none_or(|trim| trim.references == References::Keep));
        let class = match order {
            PipelineOrder::Strict => Class::Ordered,
            _ if is_add => Class::Adds,
            _ if matches!(command, Command::XAck(_)) => Class::Acks,
            _ => Class::Ordered,
        };
        Self { class, shard: Some(shard), slot_map: 0 }
    }

    pub fn of_read(mut shards: impl Iterator<Item = ShardId>, order: PipelineOrder) -> Self {
        let shard = shards.next().filter(|_| shards.next().is_none());
        Self {
            class: if order == PipelineOrder::Strict { Class::Ordered } else { Class::Reads },
            shard,
            slot_map: 0,
        }
    }

    pub fn under(self, slot_map: u64) -> Self {
        if mutants::is_on(Mutant::OvertakeRefused) { self } else { Self { slot_map, ..self } }
    }

    pub fn and(self, other: Self) -> Self {
        if self.slot_map != other.slot_map {
            return Self { class: Class::Ordered, shard: None, ..other };
        }
        let class = match (self.class, other.class) {
            (one, other) if one == other => one,
            (Class::Ordered | Class::Reads, _) | (_, Class::Ordered | Class::Reads) => Class::Ordered,
            _ => Class::AddsAndAcks,
        };
        Self { class, shard: self.shard.filter(|_| self.shard == other.shard), ..self }
    }

    /// Whether these requests can form a run, which holds its XACKs back.
    pub fn fits_one_run(self) -> bool {
        self.shard.is_some() || self.class != Class::Ordered
    }

    /// Whether these requests can be submitted without waiting for each other.
    pub fn may_overlap(self) -> bool {
        self.shard.is_some() || !matches!(self.class, Class::Ordered | Class::AddsAndAcks)
    }
}
