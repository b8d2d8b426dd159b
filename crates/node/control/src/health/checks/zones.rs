//! Checks that every shard would survive the loss of a zone.

use std::collections::{BTreeMap, BTreeSet};

use rivermark_inspect::status::{ClusterStatus, Finding, Kind};
use rivermark_wire::peer::NodeStatus;

/// A shard with fewer replicas needs all of them anyway.
const REPLICAS_MIN: usize = 3;
const SHARDS_LISTED: usize = 8;

/// A cluster within one zone, or whose nodes are still getting theirs, makes no claim to survive one. That is a [`hint`].
pub(super) fn check(status: &ClusterStatus) -> Option<Finding> {
    let zones: BTreeMap<u64, &str> = status.nodes.iter().map(|node| (node.id, &*node.zone)).collect();
    let names = zones_in_service(&status.nodes);
    if names.len() < 2 || names.contains("") {
        return None;
    }
    let mut stopped: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    let active = status.shards.iter().filter(|shard| shard.state.is_active());
    for shard in active.filter(|shard| shard.replicas.len() >= REPLICAS_MIN) {
        let holds = |zone: &str| {
            shard.replicas.iter().filter(|replica| zones.get(&replica.node) == Some(&zone)).count()
        };
        for zone in names.iter().filter(|zone| holds(zone) * 2 >= shard.replicas.len()) {
            stopped.entry(zone).or_default().push(shard.id.to_string());
        }
    }
    let describe = |(zone, shards): (&&str, &Vec<String>)| match &shards[..] {
        [shard] => format!("losing zone {zone} would stop shard {shard}"),
        shards if shards.len() > SHARDS_LISTED => {
            format!("losing zone {zone} would stop {} shards", shards.len())
        }
        shards => format!("losing zone {zone} would stop shards {}", shards.join(", ")),
    };
    let what = stopped.iter().map(describe).collect::<Vec<_>>().join(", and ");
    let advice = "add nodes in another zone: it takes three zones to survive the loss of one. Replicas then move by themselves";
    (!what.is_empty()).then(|| Finding::new(Kind::ZoneHasMajority, what, advice))
}

pub(crate) fn hint(nodes: &[NodeStatus]) -> Option<Finding> {
    let names = zones_in_service(nodes);
    let unzoned = nodes.iter().find(|node| node.zone.is_empty() && !node.is_draining);
    match (unzoned, names.len()) {
        (Some(NodeStatus { id, .. }), 2..) => {
            let what = format!("node {id} has no zone, so replicas are not spread over the zones");
            Some(Finding::new(Kind::ZoneMissing, what, "set `zone` on every node").on(*id))
        }
        (None, 1) if nodes.len() > 1 => {
            let what = format!("all nodes are in zone {}", names.first()?);
            Some(Finding::new(Kind::SingleZone, what, "run nodes in three zones to survive the loss of one"))
        }
        _ => None,
    }
}

fn zones_in_service(nodes: &[NodeStatus]) -> BTreeSet<&str> {
    nodes.iter().filter(|node| !node.is_draining).map(|node| &*node.zone).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_cluster_in_several_zones_is_expected_to_survive_one() {
        for (zones, expected) in [
            (["", "", ""], ""),
            (["a", "b", "c"], ""),
            (["a", "b", "a"], "losing zone a would stop shard 1"),
            (["a", "a", "a"], "all nodes are in zone a"),
            (["a", "", "a"], "node 2 has no zone, so replicas are not spread over the zones"),
        ] {
            let mut status = crate::health::checks::tests::status();
            for (node, zone) in status.nodes.iter_mut().zip(zones) {
                node.zone = zone.to_owned();
            }
            let found: Vec<String> =
                check(&status).into_iter().chain(hint(&status.nodes)).map(|found| found.what).collect();
            assert_eq!(found.concat(), expected);
        }
    }
}
