//! Decides which requests of a connection may be in flight together without a reordering that matters to the client.
//!
//! A shard keeps the order of a connection's writes, but shards know nothing of each other. So requests for different shards
//! overlap only if all are XADDs, all are XACKs or all are reads. In a run of XADDs and XACKs, the XACKs are held back until the
//! XADDs are applied: a late XACK costs at most a redelivery, and an early one can lose a job. An XADD to the acknowledged
//! stream itself keeps its place, because what it may trim or is refused for depends on the XACK. With `pipeline-order strict`,
//! requests for different shards never overlap. With `relaxed`, the trims and expiries that go with XADDs count as XADDs, and
//! writes of values overlap with each other.
//!
//! Even within a shard, no XACK is sent behind an XADD whose outcome is open: see [`crate::execute::refused_adds`].
//!
//! Requests that were planned for different slot maps never overlap: a migration may have refused the earlier one, which is then planned
//! again, while the later one is already at the new owner of their key.

use rivermark_cluster::Topology;
use rivermark_cluster::settings::PipelineOrder;
use rivermark_commands::Command;
use rivermark_commands::command::{Deadline, References};
use rivermark_raft::mutants::{self, Mutant};
use rivermark_types::{ShardId, StreamKey};

use crate::execute::refused_adds::Dependencies;

/// The class of a set of requests, and the shard that they go to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OrderScope {
    pub class: Class,
    /// `None` if there are several.
    shard: Option<ShardId>,
    /// The epoch of the slot map that they were planned for.
    slot_map: u64,
    /// Whether they would fit one run with `pipeline-order relaxed`, and the order is not strict.
    is_relaxable: bool,
    /// Bloom filters of the streams of XACKs and XADDs. A false match only costs a commit.
    acked: u128,
    added: u128,
    pub dependencies: Dependencies,
    may_be_transaction: bool,
    /// Whether one of them is a RENAME or a COPY, or a transaction with one.
    pub moves_keys: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Class {
    Adds,
    Acks,
    AddsAndAcks,
    Values,
    Reads,
    /// At least one request overlaps with nothing on another shard.
    Ordered,
}

impl OrderScope {
    pub fn of_write(shard: ShardId, command: &Command, order: PipelineOrder) -> Self {
        // The result of a trim with ACKED or DELREF depends on the XACKs before it.
        let is_add = matches!(command, Command::XAdd(add) if add.trim.is_none_or(|trim| trim.references == References::Keep));
        let is_ack = matches!(command, Command::XAck(_));
        let only_bounds_stream = only_bounds_stream(command);
        let is_relaxed = order == PipelineOrder::Relaxed || mutants::is_on(Mutant::RelaxEveryPipeline);
        let class = match order {
            PipelineOrder::Strict => Class::Ordered,
            _ if is_add || only_bounds_stream && is_relaxed => Class::Adds,
            _ if is_ack => Class::Acks,
            PipelineOrder::Relaxed if matches!(command, Command::Value(_)) => Class::Values,
            _ => Class::Ordered,
        };
        let is_relaxable = order != PipelineOrder::Strict && (is_add || is_ack || only_bounds_stream);
        let stream = |own| if class == own { command.keys().next().map_or(0, bloom_bits) } else { 0 };
        let acked = stream(Class::Acks);
        let added = stream(Class::Adds);
        Self {
            class,
            shard: Some(shard),
            slot_map: 0,
            is_relaxable,
            acked,
            added,
            dependencies: Dependencies::of(command),
            // A WATCH must be checked after the commands before it, and a script that meets a limit must fail alone.
            may_be_transaction: !matches!(command, Command::Transaction(it) if !it.watches.is_empty())
                && !command.has_script(),
            moves_keys: moves_keys(command),
        }
    }

    /// The scope of a write that a connection has planned with this topology.
    pub fn planned(shard: ShardId, command: &Command, topology: &Topology) -> Self {
        Self::of_write(shard, command, topology.settings().pipeline_order()).under(topology.slot_map_epoch())
    }

    pub fn of_read(mut shards: impl Iterator<Item = ShardId>, order: PipelineOrder) -> Self {
        let first = shards.next();
        let shard = if shards.next().is_none() { first } else { None };
        Self {
            class: if order == PipelineOrder::Strict { Class::Ordered } else { Class::Reads },
            shard,
            slot_map: 0,
            is_relaxable: false,
            acked: 0,
            added: 0,
            dependencies: Dependencies::default(),
            may_be_transaction: false,
            moves_keys: false,
        }
    }

    pub fn under(self, slot_map: u64) -> Self {
        if mutants::is_on(Mutant::OvertakeRefused) { self } else { Self { slot_map, ..self } }
    }

    pub fn without_transaction(self) -> Self {
        Self { may_be_transaction: false, ..self }
    }

    pub fn is_on_one_shard(self) -> bool {
        self.shard.is_some()
    }

    /// Whether sending all these writes as one transaction is possible, and would save the XACKs their wait for the XADDs.
    pub fn gains_from_transaction(self) -> bool {
        self.dependencies.has_ack_behind_add && self.may_be_transaction && self.is_on_one_shard()
    }

    /// Whether a later request depends on the outcomes of these.
    pub fn decides(self, later: Self) -> bool {
        self.dependencies.decide(later.dependencies)
    }

    /// `other` comes later.
    pub fn and(self, other: Self) -> Self {
        if self.slot_map != other.slot_map {
            return Self { class: Class::Ordered, shard: None, is_relaxable: false, ..other };
        }
        let follows_own_ack = other.added != 0
            && self.acked & other.added == other.added
            && !mutants::is_on(Mutant::OvertakeOwnAck);
        let class = match (self.class, other.class) {
            _ if follows_own_ack => Class::Ordered,
            (one, other) if one == other => one,
            (
                Class::Adds | Class::Acks | Class::AddsAndAcks,
                Class::Adds | Class::Acks | Class::AddsAndAcks,
            ) => Class::AddsAndAcks,
            _ => Class::Ordered,
        };
        let is_relaxable = self.is_relaxable && other.is_relaxable && !follows_own_ack;
        let acked = self.acked | other.acked;
        let added = self.added | other.added;
        Self {
            class,
            shard: if self.shard == other.shard { self.shard } else { None },
            is_relaxable,
            acked,
            added,
            dependencies: self.dependencies.and(other.dependencies),
            may_be_transaction: self.may_be_transaction && other.may_be_transaction,
            moves_keys: self.moves_keys || other.moves_keys,
            ..self
        }
    }

    /// Whether these requests can form a run, which holds its XACKs back.
    pub fn fits_one_run(self) -> bool {
        self.class != Class::Ordered
            || self.shard.is_some() && (self.may_be_transaction || !self.dependencies.has_ack_behind_add)
    }

    /// Whether only the setting keeps them from it.
    pub fn fits_only_if_relaxed(self) -> bool {
        self.is_relaxable && !self.fits_one_run()
    }

    /// Whether these requests can be submitted without waiting for each other.
    pub fn may_overlap(self) -> bool {
        !self.dependencies.has_ack_behind_add
            && (self.shard.is_some() || !matches!(self.class, Class::Ordered | Class::AddsAndAcks))
    }
}

fn moves_keys(command: &Command) -> bool {
    if let Command::Transaction(transaction) = command {
        return transaction.commands().any(moves_keys);
    }
    matches!(command, Command::Rename(_) | Command::Copy(_))
}

fn bloom_bits(key: &StreamKey) -> u128 {
    let hash = key.position().get();
    1 << (hash % 128) | 1 << (hash / 128 % 128)
}

/// Whether it only bounds a stream, as XADD with MAXLEN does. A deadline that may have passed would be a DEL.
fn only_bounds_stream(command: &Command) -> bool {
    matches!(command, Command::XTrim(it) if it.trim.references == References::Keep)
        || matches!(command, Command::Expire(it) if matches!(it.deadline, Deadline::InMs(1..)))
}
