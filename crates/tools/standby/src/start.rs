//! Decides whether a follower may write to its target. A service manager restarts it unattended, and people swap addresses.

use bytes::Bytes;

use crate::losses::{Loss, LossCounters, Position};
use crate::role::{Role, RoleInfo};
use crate::sites::{Done, Failure, Site, Sites, read_position};

/// What both sites say before a follower starts.
#[derive(Clone, Debug, Default)]
pub struct Facts {
    pub source: RoleInfo,
    pub target: RoleInfo,
    /// The source's answer to the cursor that the target's last follower has stored.
    pub(crate) position: Position,
    /// The selected databases, or `None` for all.
    pub(crate) databases: Option<Vec<u32>>,
    pub(crate) target_has_keys: bool,
}

/// What the operator has asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    Follow,
    /// Overwrite a target that is the source's standby, or the site from which the source took over.
    Resync,
    /// Overwrite any target.
    Replace,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Start {
    /// The target has only what followers have copied from this source.
    Continue,
    /// The target may have data that is nowhere else. Save it, and then call [`Session::accept_losses`](crate::Session::accept_losses).
    SaveFirst,
}

/// Why a follower must not start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    SameCluster,
    SourceIsStandby,
    TargetIsPromoting,
    /// A resync is asked for, but the source has not taken over from the target.
    NoTakeover,
    Loss(Loss),
    /// The target is no standby, and has keys or was promoted.
    TargetIsUsed {
        promoted_at: Option<u64>,
    },
}

impl Facts {
    /// Asks both sites. Only losses in the `databases` count, or in all if that is `None`.
    ///
    /// # Errors
    /// A site does not answer.
    pub async fn read<S: Sites>(sites: &S, databases: Option<Vec<u32>>) -> Done<S, Self> {
        let command = vec![Bytes::from("INFO"), "keyspace".into()];
        let keyspace = sites.send(Site::Standby, command).await.map_err(Failure::Site)?.text()?;
        let target = RoleInfo::read(sites, Site::Standby).await?;
        let position = read_position(sites, &target.cursor, databases.as_deref()).await?;
        let mut source = RoleInfo::read(sites, Site::Source).await?;
        // If two clusters have answered, the session must watch the one whose losses it knows.
        source.cluster_id.clone_from(&position.cluster_id);
        let target_has_keys = keyspace.lines().any(|line| line.starts_with("db"));
        Ok(Self { source, target, position, databases, target_has_keys })
    }

    /// Returns whether the source was the target's standby, and has taken over from it.
    pub fn is_failback(&self) -> bool {
        self.source.source.cluster_id == self.target.cluster_id
            && self.source.promoted_at > self.target.promoted_at
    }

    /// Decides how a follower starts.
    ///
    /// # Errors
    /// It must not start.
    pub fn decide(&self, mode: Mode) -> Result<Start, Refusal> {
        let Self { source, target, .. } = self;
        if source.cluster_id == target.cluster_id {
            return Err(Refusal::SameCluster);
        }
        if source.role != Role::Primary {
            return Err(Refusal::SourceIsStandby);
        }
        if target.role == Role::Promoting {
            return Err(Refusal::TargetIsPromoting);
        }
        let is_standby = target.role == Role::Standby;
        let is_unused = !self.target_has_keys && target.promoted_at.is_none();
        if mode != Mode::Follow {
            let follows_source = is_standby && target.source.cluster_id == source.cluster_id;
            let may_overwrite = follows_source || is_unused || self.is_failback() || mode == Mode::Replace;
            return if may_overwrite { Ok(Start::SaveFirst) } else { Err(Refusal::NoTakeover) };
        }
        let refusal = if is_standby {
            let Some(loss) = self.loss_since_last_follower() else { return Ok(Start::Continue) };
            Refusal::Loss(loss)
        } else {
            Refusal::TargetIsUsed { promoted_at: target.promoted_at }
        };
        if is_unused { Ok(Start::SaveFirst) } else { Err(refusal) }
    }

    fn loss_since_last_follower(&self) -> Option<Loss> {
        let copied = &self.target.source;
        if copied.cluster_id != self.source.cluster_id {
            return Some(Loss::OtherSource);
        }
        let Some(known) = LossCounters::parse(&copied.losses) else { return Some(Loss::Unresolved) };
        // The last follower may have counted the losses of databases that this one does not select.
        let gone_back = if self.databases.is_none() { self.position.shard_without(&known) } else { None };
        let rollback = gone_back.map(|shard| Loss::RolledBack { shard }).or(self.position.rollback);
        self.position.counters.loss_since(&known).or(rollback)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn site(id: &str, role: Role, source: &str, promoted_at: Option<u64>) -> RoleInfo {
        let mut info = RoleInfo { role, cluster_id: id.to_owned(), promoted_at, ..RoleInfo::default() };
        info.source.cluster_id = source.to_owned();
        info.source.losses = LossCounters::default().to_text();
        info
    }

    #[test]
    fn only_a_resync_in_the_direction_of_the_last_promotion_overwrites_a_site() {
        let first = site("a", Role::Primary, "", None);
        let standby = site("b", Role::Standby, "a", None);
        let promoting = site("b", Role::Promoting, "a", None);
        let promoted = site("b", Role::Primary, "a", Some(5));
        let promoted_back = site("a", Role::Primary, "b", Some(9));
        let rebuilt = site("c", Role::Primary, "", None);
        let save = Ok(Start::SaveFirst);
        let no_takeover = Err(Refusal::NoTakeover);
        let used = |promoted_at| Err(Refusal::TargetIsUsed { promoted_at });
        for (source, target, expected) in [
            (&first, &standby, [Ok(Start::Continue), save, save]),
            (&first, &first, [Err(Refusal::SameCluster); 3]),
            (&standby, &first, [Err(Refusal::SourceIsStandby); 3]),
            (&first, &promoting, [Err(Refusal::TargetIsPromoting); 3]),
            (&rebuilt, &standby, [Err(Refusal::Loss(Loss::OtherSource)), no_takeover, save]),
            (&first, &promoted, [used(Some(5)), no_takeover, save]),
            (&promoted, &first, [used(None), save, save]),
            (&promoted, &promoted_back, [used(Some(9)), no_takeover, save]),
            (&promoted_back, &promoted, [used(Some(5)), save, save]),
        ] {
            let facts = Facts {
                source: source.clone(),
                target: target.clone(),
                target_has_keys: true,
                ..Facts::default()
            };
            let decided = [Mode::Follow, Mode::Resync, Mode::Replace].map(|mode| facts.decide(mode));
            assert_eq!(decided, expected, "from {source:?} to {target:?}");
        }
    }

    #[test]
    fn a_loss_since_the_last_follower_stops_the_next_one_unless_the_standby_is_empty() {
        let rolled_back = Some(Loss::RolledBack { shard: 2 });
        for (stored, at_source, rollback, loss) in [
            ("v1 1=7", "v1 1=7", None, None),
            ("v1 1=7", "v1", None, None),
            ("v1 1=7", "v1 1=8", None, Some(Loss::Recorded { shard: 1 })),
            ("v1", "v1", rolled_back, rolled_back),
            ("", "v1", None, Some(Loss::Unresolved)),
        ] {
            let mut facts = Facts {
                source: site("a", Role::Primary, "", None),
                target: site("b", Role::Standby, "a", None),
                ..Facts::default()
            };
            facts.target.source.losses = stored.to_owned();
            facts.position.counters = LossCounters::parse(at_source).expect("valid counters");
            facts.position.rollback = rollback;
            let if_empty = if loss.is_some() { Start::SaveFirst } else { Start::Continue };
            assert_eq!(facts.decide(Mode::Follow), Ok(if_empty), "{stored} and {at_source}");
            facts.target_has_keys = true;
            let expected = loss.map(Refusal::Loss).map_or(Ok(Start::Continue), Err);
            assert_eq!(facts.decide(Mode::Follow), expected, "{stored} and {at_source}");
        }
    }
}
