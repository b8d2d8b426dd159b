//! Migrations, and the shards that they create and retire, as the status shows them.

use std::fmt;

use rivermark_cluster::{Migration, MigrationPhase, Shard, Topology};
use rivermark_types::ShardId;
use serde::{Deserialize, Serialize};

/// Whether clients depend on a shard. Only an active one has to have a leader.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ShardState {
    /// The shard holds the metadata, owns slots, or takes part in a migration.
    #[default]
    Active,
    /// The shard was created for a migration that has not begun.
    Forming,
    /// The shard has given away its slots. Some nodes may have removed it already.
    Retired,
}

impl ShardState {
    pub fn of(shard: &Shard, topology: &Topology) -> Self {
        let takes_part = |migration: &Migration| migration.shards().contains(&shard.id);
        if shard.id == ShardId::METADATA
            || !shard.slots.is_empty()
            || topology.migrations().iter().any(takes_part)
        {
            Self::Active
        } else if shard.is_retired() {
            Self::Retired
        } else {
            Self::Forming
        }
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Active => "active",
            Self::Forming => "forming",
            Self::Retired => "retired",
        }
    }

    pub fn is_active(self) -> bool {
        self == Self::Active
    }
}

/// A migration in flight.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MigrationStatus {
    /// The epoch at which it began.
    pub id: u64,
    pub source: u32,
    pub target: u32,
    /// In the notation of CLUSTER NODES.
    pub slots: String,
    /// fencing, committed or switched.
    pub phase: String,
}

impl From<&Migration> for MigrationStatus {
    fn from(migration: &Migration) -> Self {
        let phase = match migration.phase {
            MigrationPhase::Fencing => "fencing",
            MigrationPhase::Committed => "committed",
            MigrationPhase::Switched => "switched",
        };
        Self {
            id: migration.id,
            source: migration.source.get(),
            target: migration.target.get(),
            slots: migration.slots.to_string(),
            phase: phase.to_owned(),
        }
    }
}

impl fmt::Display for MigrationStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { source, target, slots, phase, .. } = self;
        let waits_for = match &**phase {
            "fencing" => "cross-shard work to finish",
            "committed" => "the leaders of both shards to hand over the keys",
            _ => "a snapshot on every replica of the target",
        };
        let slots = name_slots(slots);
        write!(f, "the migration of {slots} from shard {source} to shard {target} waits for {waits_for}")
    }
}

/// For people: `slot 5`, or `slots 0-4 7`.
pub fn name_slots(slots: &str) -> String {
    format!("{} {slots}", if slots.contains(['-', ' ']) { "slots" } else { "slot" })
}

/// The shards without which some command would fail.
pub fn active_shards(topology: &Topology) -> impl Iterator<Item = &Shard> {
    topology.shards().values().filter(|shard| ShardState::of(shard, topology).is_active())
}
