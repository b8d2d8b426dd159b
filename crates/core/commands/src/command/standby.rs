//! How a standby's shards take the delta that leads to the next point of its source.

use bytes::Bytes;
use rivermark_types::{StreamKey, versions};

use super::AssignedRole;
use crate::codec::{wire_enum, wire_struct};
use crate::request_keys::RequestKeys;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StandbyCommand {
    /// Refused unless the shard's role has this epoch.
    Stage { epoch: u64, point: u64, mode: StageMode, fragments: Vec<Fragment> },
    /// Stages a copy of a key under another name.
    StageCopy { epoch: u64, point: u64, from: StreamKey, to: StreamKey },
    /// Replaces the shard's keys by those that are staged for this point, which must be committed.
    Swap { point: u64 },
    /// Like [`super::Command::SetRole`], which drops what is staged, but first swaps in the point that was committed last.
    SetRole { assigned: AssignedRole, point: u64 },
    /// Keeps the keys that are staged for the point `from`, which was never committed, as the beginning of another. The outcome is 1
    /// if the shard has any.
    Restage { epoch: u64, from: u64, to: u64 },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StageMode {
    /// Nobody sees the changes until the point is committed.
    Hidden,
    /// The copy is incomplete anyway, so the changes take effect at once. An interrupted copy can then go on from there.
    Direct,
    /// Like `Hidden`, but no limit refuses it. It is for what a promotion adds, and for a point that frees more than it needs.
    Unlimited,
}

/// Some bytes of the edits of one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fragment {
    pub key: StreamKey,
    pub edits: Bytes,
    /// Whether the key is valid once these edits and those before them are applied. Until then, they wait.
    pub ends_step: bool,
}

impl Fragment {
    /// About how many bytes its encoding has.
    pub fn bytes(&self) -> usize {
        self.key.name().len() + self.edits.len() + size_of::<u64>()
    }
}

impl StandbyCommand {
    pub(super) fn keys(&self) -> RequestKeys<'_> {
        match self {
            Self::Stage { fragments, .. } => {
                RequestKeys::Nested(Box::new(fragments.iter().map(|it| &it.key)))
            }
            Self::StageCopy { from, to, .. } => RequestKeys::Nested(Box::new([from, to].into_iter())),
            Self::Swap { .. } | Self::SetRole { .. } | Self::Restage { .. } => RequestKeys::One(None),
        }
    }

    pub(super) fn is_staging(&self) -> bool {
        matches!(self, Self::Stage { .. } | Self::StageCopy { .. })
    }

    pub(super) fn version(&self) -> u32 {
        if let Self::Restage { .. } = self { versions::RESUMED_STAGING } else { versions::POINTS }
    }

    pub(super) fn needs_memory(&self) -> bool {
        matches!(self, Self::Stage { mode: StageMode::Hidden | StageMode::Direct, .. })
    }
}

impl From<StandbyCommand> for super::Command {
    fn from(command: StandbyCommand) -> Self {
        Self::Standby(Box::new(command))
    }
}

wire_enum! {
    StandbyCommand {
        0 => Stage { epoch, point, mode, fragments },
        1 => StageCopy { epoch, point, from, to },
        2 => Swap { point },
        3 => SetRole { assigned, point },
        4 => Restage { epoch, from, to },
    }
}
wire_enum! { StageMode { 0 => Hidden, 1 => Direct, 2 => Unlimited } }
wire_struct! { Fragment { key, edits, ends_step } }
