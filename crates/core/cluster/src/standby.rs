//! What a standby knows about its source and its follower, and the steps from following to promotion.

use rivermark_commands::Command;
use rivermark_commands::command::{AssignedRole, NO_FOLLOWER, Role, StandbyCommand};
use rivermark_types::limits::KNOWN_STANDBYS_MAX;
use rivermark_types::{UnixMillis, versions};

/// The state of a cluster that is a standby, or was one until its promotion.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Standby {
    pub assigned: AssignedRole,
    pub source: CopySource,
    pub promoted_at: Option<UnixMillis>,
    /// The last point that was committed before the role was assigned, or 0. A shard that still has it staged swaps it in.
    pub point: u64,
    /// Whether a restore into the source was unfinished at the last committed point.
    pub has_unfinished_restore: bool,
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

/// A standby that has copied this cluster, and so may have data that is erased here.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct KnownStandby {
    /// The first half of its cluster id.
    pub id: u64,
    /// From where its follower has connected.
    pub follower_host: String,
    /// It is renewed once a day.
    pub seen_at: UnixMillis,
}

impl KnownStandby {
    const HOUR_MS: u64 = 3_600_000;
    const DAY_MS: u64 = 24 * Self::HOUR_MS;

    /// Whether it is worth a change of the topology. A follower takes five points a second, and may come through any proxy.
    pub fn is_news(&self, known: &[Self]) -> bool {
        let age_ms = |other: &Self| self.seen_at.since_ms(other.seen_at);
        match known.iter().find(|other| other.id == self.id) {
            Some(same) if same.follower_host == self.follower_host => age_ms(same) >= Self::DAY_MS,
            Some(same) => age_ms(same) >= Self::HOUR_MS,
            None => {
                known.len() < KNOWN_STANDBYS_MAX
                    || known.iter().any(|other| age_ms(other) >= 2 * Self::DAY_MS)
            }
        }
    }

    /// Beyond the limit, it takes the place of the standby that was seen longest ago.
    pub(crate) fn add_to(&self, known: &mut Vec<Self>) {
        known.retain(|other| other.id != self.id);
        known.sort_by_key(|other| std::cmp::Reverse(other.seen_at));
        known.truncate(KNOWN_STANDBYS_MAX - 1);
        known.insert(0, self.clone());
    }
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
    /// What needs a person, although the follower goes on copying.
    pub warning: String,
    /// The point of the source that the copy equals. It is 0 while the copy is incomplete, or if it was made key by key.
    pub point: u64,
    /// The encoded edits of the writes that were in transit between the source's shards at that point.
    pub completion: Vec<u8>,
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
    /// Like `Report`, but the copy stays as complete as it is.
    Heartbeat {
        follower: u64,
        now: UnixMillis,
        problem: String,
        cursor: String,
        warning: String,
    },
    /// Every shard has staged its part of the point. From this entry on, the point is the standby's copy.
    Commit {
        follower: u64,
        point: u64,
        complete_at: UnixMillis,
        lag_ms: u64,
        now: UnixMillis,
        completion: Vec<u8>,
        has_unfinished_restore: bool,
    },
    BeginPromotion {
        is_forced: bool,
    },
    /// All shards must have resumed their streams, or staged the completion, in the role with this epoch.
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

impl StandbyChange {
    /// The first cluster version in which it may enter the log.
    pub(crate) fn version(&self) -> u32 {
        match self {
            Self::Commit { has_unfinished_restore: true, .. } => versions::RESTORES_OF_SOURCES,
            Self::Heartbeat { .. } | Self::Commit { .. } => versions::POINTS,
            Self::Report { progress, .. } if !progress.warning.is_empty() => versions::POINTS,
            _ => versions::STANDBY,
        }
    }
}

impl CopyProgress {
    /// The point under which a promotion stages the completion.
    pub fn completed_point(&self) -> u64 {
        !self.point
    }

    fn forget_point(&mut self) {
        self.point = 0;
        self.completion = Vec::new();
    }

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

    /// The command that gives a shard the role.
    pub fn role_command(&self) -> Command {
        match self.point {
            0 => Command::SetRole(self.assigned),
            point => StandbyCommand::SetRole { assigned: self.assigned, point }.into(),
        }
    }

    /// The previous follower can commit nothing from now on, so the shards may settle what they have staged.
    fn assign(&mut self, role: Role, epoch: u64, point: u64) {
        self.assigned = AssignedRole { role, epoch };
        self.point = point;
    }

    fn ensure_follower(&self, follower: u64) -> Result<(), StandbyRefusal> {
        if self.assigned.role == (Role::Standby { follower }) {
            Ok(())
        } else {
            Err(StandbyRefusal::RoleChanged)
        }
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
                self.assign(Role::Standby { follower: *follower }, epoch, progress.point);
                if role == Role::Primary || source.selection != self.source.selection {
                    // With other keys selected, the standby still has what it has copied up to the cursor.
                    let cursor = std::mem::take(&mut progress.cursor);
                    *progress = CopyProgress { reported_at: *now, cursor, ..CopyProgress::default() };
                }
                self.source = source.clone();
                self.promoted_at = None;
            }
            StandbyChange::Report { follower, progress: reported } => {
                self.ensure_follower(*follower)?;
                *progress = reported.clone();
            }
            StandbyChange::Heartbeat { follower, now, problem, cursor, warning } => {
                self.ensure_follower(*follower)?;
                progress.lag_ms = progress.age_ms(*now).unwrap_or(0);
                progress.reported_at = *now;
                progress.problem.clone_from(problem);
                progress.cursor.clone_from(cursor);
                progress.warning.clone_from(warning);
            }
            StandbyChange::Commit {
                follower,
                point,
                complete_at,
                lag_ms,
                now,
                completion,
                has_unfinished_restore,
            } => {
                self.ensure_follower(*follower)?;
                self.has_unfinished_restore = *has_unfinished_restore;
                (progress.point, progress.complete_at) = (*point, Some(*complete_at));
                (progress.lag_ms, progress.reported_at) = (*lag_ms, *now);
                progress.completion.clone_from(completion);
                progress.problem.clear();
            }
            StandbyChange::BeginPromotion { is_forced } => match role {
                Role::Primary if self.promoted_at.is_none() => return Err(StandbyRefusal::NotStandby),
                // The new epoch drops what an interrupted promotion has staged, for which a migration may be waiting.
                Role::Promoting if !progress.completion.is_empty() => {
                    self.assign(role, epoch, progress.point)
                }
                Role::Primary | Role::Promoting => {}
                Role::Standby { .. } if progress.complete_at.is_none() && !is_forced => {
                    return Err(StandbyRefusal::Incomplete);
                }
                Role::Standby { .. } => self.assign(Role::Promoting, epoch, progress.point),
            },
            StandbyChange::EndPromotion { .. } if role == Role::Primary => {}
            StandbyChange::EndPromotion { seen_epoch, now } => {
                if *seen_epoch != self.assigned.epoch || role != Role::Promoting {
                    return Err(StandbyRefusal::RoleChanged);
                }
                self.assign(
                    Role::Primary,
                    epoch,
                    if progress.point == 0 { 0 } else { progress.completed_point() },
                );
                progress.forget_point();
                self.promoted_at = Some(*now);
            }
        }
        Ok(())
    }

    /// A recovered shard may lack what the follower has written. So that follower must stop, and the next one compares all keys.
    pub(crate) fn note_recovery(&mut self, progress: &mut CopyProgress, epoch: u64) {
        if let Role::Standby { .. } = self.assigned.role {
            self.assign(Role::Standby { follower: NO_FOLLOWER }, epoch, progress.point);
        }
        if self.is_read_only() {
            progress.complete_at = None;
            progress.forget_point();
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

    #[test]
    fn a_standby_is_recorded_once_a_day_and_the_oldest_gives_way() {
        let seen = |id, host: &str, hour: u64| KnownStandby {
            id,
            follower_host: host.to_owned(),
            seen_at: UnixMillis::new(hour * KnownStandby::HOUR_MS),
        };
        let mut known = Vec::new();
        for id in 0..KNOWN_STANDBYS_MAX as u64 {
            assert!(seen(id, "a", id).is_news(&known));
            seen(id, "a", id).add_to(&mut known);
        }
        let news = [
            seen(0, "a", 23),
            seen(0, "a", 24),
            seen(0, "b", 0),
            seen(0, "b", 1),
            seen(99, "a", 47),
            seen(99, "a", 48),
        ];
        assert_eq!(news.map(|standby| standby.is_news(&known)), [false, true, false, true, false, true]);
        seen(99, "a", 48).add_to(&mut known);
        assert!(known.len() == KNOWN_STANDBYS_MAX && known.iter().all(|standby| standby.id != 0));
    }
}
