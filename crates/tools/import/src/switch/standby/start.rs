//! Decides whether a follower may write to its target. A service manager restarts it unattended, and people swap addresses.

use rivermark_output::human;

use crate::job::describe_loss;
use crate::job::follower::{Role, RoleInfo};
use crate::source::changes::Losses;

#[derive(Clone, Debug, Default)]
pub(super) struct Facts {
    pub source: RoleInfo,
    pub target: RoleInfo,
    /// The source's losses.
    pub losses: Losses,
    /// Set if the source lacks something that the target's last follower has seen.
    pub rollback: Option<String>,
    /// Whether the target has any keys.
    pub has_keys: bool,
    pub resyncs: bool,
    pub replaces: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Start {
    /// The target has only what followers have copied from this source.
    Continue,
    SaveFirst,
}

impl Facts {
    /// Whether the source was the target's standby, and has taken over from it.
    pub fn is_failback(&self) -> bool {
        self.source.source.cluster_id == self.target.cluster_id
            && self.source.promoted_at > self.target.promoted_at
    }
}

/// The error says why the follower must not start.
pub(super) fn decide(facts: &Facts) -> Result<Start, String> {
    let Facts { source, target, .. } = facts;
    if source.cluster_id == target.cluster_id {
        return Err("the source and the target have the same cluster id: check the addresses".to_owned());
    }
    if source.role != Role::Primary {
        return Err("the source is a standby itself: check the order of the addresses, or promote it first"
            .to_owned());
    }
    if target.role == Role::Promoting {
        return Err(
            "the target is being promoted: if that was interrupted, run `rivermark promote` again".to_owned()
        );
    }
    let follows_source = target.role == Role::Standby && target.source.cluster_id == source.cluster_id;
    let is_unused = !facts.has_keys && target.promoted_at.is_none();
    if facts.resyncs {
        if follows_source || is_unused || facts.is_failback() || facts.replaces {
            return Ok(Start::SaveFirst);
        }
        return Err("the source has not taken over from the target, so the target may be the site that is in use. Check the order of the \
                    addresses. To overwrite the target anyway, add --replace".to_owned());
    }
    match Losses::parse(&target.source.losses)
        .filter(|_| follows_source)
        .map(|known| facts.losses.since(&known).or(facts.rollback.clone()))
    {
        Some(None) => Ok(Start::Continue),
        _ if is_unused => Ok(Start::SaveFirst),
        Some(Some(loss)) => Err(describe_loss(&loss)),
        None if follows_source => {
            Err(describe_loss("an earlier follower has seen a loss, or a resync was interrupted"))
        }
        None if target.role == Role::Standby => {
            Err(describe_loss("it is not the cluster that the standby has copied"))
        }
        None => {
            let state = match target.promoted_at {
                Some(at) => format!("was promoted at {} UTC", human::utc(at)),
                None => "has keys, and is not a standby".to_owned(),
            };
            Err(format!(
                "the target {state}. To save what only it has and make it a standby, run the import once with --resync"
            ))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn site(id: &str, role: Role, source: &str, promoted_at: Option<u64>) -> RoleInfo {
        let mut info = RoleInfo { role, cluster_id: id.to_owned(), promoted_at, ..RoleInfo::default() };
        info.source.cluster_id = source.to_owned();
        info.source.losses = Losses::default().to_text();
        info
    }

    #[test]
    fn only_a_resync_in_the_direction_of_the_last_promotion_overwrites_a_site() {
        let first = site("a", Role::Primary, "", None);
        let standby = site("b", Role::Standby, "a", None);
        let promoted = site("b", Role::Primary, "a", Some(5));
        let promoted_back = site("a", Role::Primary, "b", Some(9));
        let rebuilt = site("c", Role::Primary, "", None);
        let save = Some(Start::SaveFirst);
        let cases = [
            (&first, &standby, [Some(Start::Continue), save, save]),
            (&standby, &first, [None, None, None]),
            (&rebuilt, &standby, [None, None, save]),
            (&first, &promoted, [None, None, save]),
            (&promoted, &first, [None, save, save]),
            (&promoted, &promoted_back, [None, None, save]),
            (&promoted_back, &promoted, [None, save, save]),
        ];
        for (source, target, expected) in cases {
            let decided = [(false, true), (true, false), (true, true)].map(|(resyncs, replaces)| {
                decide(&Facts {
                    source: source.clone(),
                    target: target.clone(),
                    has_keys: true,
                    resyncs,
                    replaces,
                    ..Facts::default()
                })
                .ok()
            });
            assert_eq!(decided, expected, "from {source:?} to {target:?}");
        }
    }
}
