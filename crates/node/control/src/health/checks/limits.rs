//! Hints for the databases and users that are near a limit, or at it.

use rivermark_commands::limit::Owner;
use rivermark_inspect::status::{Finding, Kind, Message, Name};
use rivermark_inspect::usage::{amount, exact_amount};
use rivermark_output::printable;
use rivermark_server::telemetry::limit_uses::LimitUse;
use rivermark_types::NodeId;

/// The alert has the same threshold.
const NEAR_RATIO: f64 = 0.8;
const NAMES_MAX: usize = 5;

/// `uses` has the fullest first.
pub(super) fn hints(node: NodeId, uses: &[LimitUse]) -> Vec<Finding> {
    let near = uses.iter().filter(|it| it.ratio() >= NEAR_RATIO);
    let (databases, users): (Vec<_>, Vec<_>) = near.partition(|it| matches!(it.owner, Owner::Database(_)));
    let raise = "or raise the limit with `rivermark limits set`";
    let of_databases = list(&databases).map(|what| {
        let advice = format!("at its limit, a database refuses writes. See `rivermark usage`, and trim or delete its keys, {raise}");
        Finding::new(Kind::DatabaseLimit, what, advice)
    });
    let of_users = list(&users).map(|what| {
        let advice = format!(
            "at its limit, a user is refused or slowed. Find its programs with `rivermark clients`, {raise}"
        );
        Finding::new(Kind::UserLimit, Message::from(format!("at node {node}, ")).and(what), advice)
    });
    of_databases.into_iter().chain(of_users).collect()
}

fn list(uses: &[&LimitUse]) -> Option<Message> {
    let describe = |LimitUse { owner, limit, used, max }: &&LimitUse| {
        let owner = match owner {
            Owner::Database(_) => Message::from(owner.to_string()),
            Owner::User(name) => {
                Message::from("user ").and(Message::naming(Name::User(name.clone()), printable(name)))
            }
        };
        let state = if used >= max { "has reached" } else { "is near" };
        owner.and(format!(
            " {state} its {} limit of {} (it uses {})",
            limit.name(),
            exact_amount(*limit, *max),
            amount(*limit, *used)
        ))
    };
    let mut parts = Vec::from_iter(uses.iter().take(NAMES_MAX).map(describe));
    if uses.len() > NAMES_MAX {
        parts.push(format!("{} more limits are near", uses.len() - NAMES_MAX).into());
    }
    (!parts.is_empty()).then(|| Message::join(parts, "; "))
}

#[cfg(test)]
mod tests {
    use rivermark_commands::limit::Limit;

    use super::*;

    #[test]
    fn a_hint_comes_before_the_limit_is_reached() {
        let what = |used| {
            let uses =
                [LimitUse { owner: Owner::User("ann".into()), limit: Limit::Connections, used, max: 100 }];
            hints(NodeId::new(2), &uses).pop().map(|hint| hint.what)
        };
        assert_eq!(what(79), None);
        assert_eq!(
            what(80).as_deref(),
            Some("at node 2, user ann is near its connections limit of 100 (it uses 80)")
        );
        assert_eq!(
            what(100).as_deref(),
            Some("at node 2, user ann has reached its connections limit of 100 (it uses 100)")
        );
    }
}
