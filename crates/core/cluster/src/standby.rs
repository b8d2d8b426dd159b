//! What a standby knows about its source and its follower, and the steps from following to promotion.

use rivermark_commands::command::{AssignedRole, NO_FOLLOWER, Role};
use rivermark_types::UnixMillis;

/// The state of a cluster that is a standby, or was one until its promotion.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Standby {
    pub assigned: AssignedRole,
    pub source: CopySource,
    pub promoted_at: Option<UnixMillis>,
}

/// The follower's description of what it copies.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct CopySource {
    pub address: String,
    pub cluster_id: String,
    /// The options that select keys. Empty if all are copied.
    pub selection: String,
    /// The source's losses that the copy reflects. Only followers read it.
    pub losses: String,
}

/// What the follower has reported last. It changes too often to be part of the topology.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CopyProgress {
    /// The copy has all writes that the source had acknowledged at this time of its clock.
    pub complete_at: Option<UnixMillis>,
    /// How long before the report that was.
    pub lag_ms: u64,
    pub reported_at: UnixMillis,
    /// What keeps the follower from copying. Empty if nothing does.
    pub problem: String,
    /// How far the follower has read each shard of the source. Only the next follower reads it.
    pub cursor: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StandbyChange {
    /// Changes nothing: a node reads the progress this way.
    Read,
    /// Makes the cluster the standby of this follower, unless its role has changed since `seen_epoch`.
    Follow {
        follower: u64,
        seen_epoch: u64,
        source: CopySource,
        now: UnixMillis,
    },
    Report {
        follower: u64,
        progress: CopyProgress,
    },
    BeginPromotion {
        is_forced: bool,
    },
    /// All shards must have resumed their streams in the role with this epoch.
    EndPromotion {
        seen_epoch: u64,
        now: UnixMillis,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StandbyRefusal {
    #[error("the cluster has been promoted, or has another follower")]
    RoleChanged,
    #[error("the cluster is not a standby")]
    NotStandby,
    #[error("the copy is incomplete")]
    Incomplete,
    #[error("the cluster is a standby: write to its source, or run `rivermark promote`")]
    ReadOnly,
}

impl CopyProgress {
    /// `None` while the copy is incomplete.
    pub fn age_ms(&self, now: UnixMillis) -> Option<u64> {
        self.complete_at.map(|_| self.lag_ms.saturating_add(now.since_ms(self.reported_at)))
    }
}

impl Standby {
    /// Whether the cluster refuses the writes of clients.
    pub fn is_read_only(&self) -> bool {
        self.assigned.role != Role::Primary
    }

    /// `epoch` is the one that the topology gets if the role changes. A refusal changes nothing.
    pub(crate) fn apply(
        &mut self,
        change: &StandbyChange,
        progress: &mut CopyProgress,
        epoch: u64,
    ) -> Result<(), StandbyRefusal> {
        let role = self.assigned.role;
        match change {
            StandbyChange::Read => {}
            StandbyChange::Follow { follower, .. } if role == (Role::Standby { follower: *follower }) => {}
            StandbyChange::Follow { follower, seen_epoch, source, now } => {
                if *seen_epoch != self.assigned.epoch || role == Role::Promoting {
                    return Err(StandbyRefusal::RoleChanged);
                }
                if role == Role::Primary || source.selection != self.source.selection {
                    // With other keys selected, the standby still has what it has copied up to the cursor.
                    let cursor = std::mem::take(&mut progress.cursor);
                    *progress = CopyProgress { reported_at: *now, cursor, ..CopyProgress::default() };
                }
                self.assigned = AssignedRole { role: Role::Standby { follower: *follower }, epoch };
                self.source = source.clone();
                self.promoted_at = None;
            }
            StandbyChange::Report { follower, progress: reported } => {
                if role != (Role::Standby { follower: *follower }) {
                    return Err(StandbyRefusal::RoleChanged);
                }
                *progress = reported.clone();
            }
            StandbyChange::BeginPromotion { is_forced } => match role {
                Role::Primary if self.promoted_at.is_none() => return Err(StandbyRefusal::NotStandby),
                Role::Primary | Role::Promoting => {}
                Role::Standby { .. } if progress.complete_at.is_none() && !is_forced => {
                    return Err(StandbyRefusal::Incomplete);
                }
                Role::Standby { .. } => self.assigned = AssignedRole { role: Role::Promoting, epoch },
            },
            StandbyChange::EndPromotion { .. } if role == Role::Primary => {}
            StandbyChange::EndPromotion { seen_epoch, now } => {
                if *seen_epoch != self.assigned.epoch || role != Role::Promoting {
                    return Err(StandbyRefusal::RoleChanged);
                }
                self.assigned = AssignedRole { role: Role::Primary, epoch };
                self.promoted_at = Some(*now);
            }
        }
        Ok(())
    }

    /// A recovered shard may lack what the follower has written. So that follower must stop, and the next one compares all keys.
    pub(crate) fn note_recovery(&mut self, progress: &mut CopyProgress, epoch: u64) {
        if self.is_read_only() {
            progress.complete_at = None;
        }
        if let Role::Standby { .. } = self.assigned.role {
            self.assigned = AssignedRole { role: Role::Standby { follower: NO_FOLLOWER }, epoch };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::StandbyRefusal::{Incomplete, NotStandby, RoleChanged};
    use super::*;

    #[test]
    fn only_the_latest_follower_reports_and_none_returns_after_a_promotion() {
        let now = UnixMillis::new(5);
        let follow = |follower, seen_epoch| StandbyChange::Follow {
            follower,
            seen_epoch,
            source: CopySource::default(),
            now,
        };
        let report = |follower| StandbyChange::Report {
            follower,
            progress: CopyProgress { complete_at: Some(now), ..CopyProgress::default() },
        };
        let begin = || StandbyChange::BeginPromotion { is_forced: false };
        let steps = [
            (begin(), Err(NotStandby)),
            (follow(7, 0), Ok(())),
            (follow(7, 0), Ok(())),
            (follow(8, 0), Err(RoleChanged)),
            (follow(8, 2), Ok(())),
            (report(7), Err(RoleChanged)),
            (begin(), Err(Incomplete)),
            (report(8), Ok(())),
            (begin(), Ok(())),
            (report(8), Err(RoleChanged)),
            (follow(9, 9), Err(RoleChanged)),
            (StandbyChange::EndPromotion { seen_epoch: 9, now }, Ok(())),
            (follow(8, 5), Err(RoleChanged)),
            (begin(), Ok(())),
        ];
        let mut standby = Standby::default();
        let mut progress = CopyProgress::default();
        for (epoch, (change, expected)) in (1..).zip(steps) {
            assert_eq!(standby.apply(&change, &mut progress, epoch), expected, "step {epoch}");
        }
        assert_eq!(standby.assigned, AssignedRole { role: Role::Primary, epoch: 12 });
        assert_eq!(progress.complete_at, Some(now));
    }
}
