//! The limits of databases. Like [`maxmemory`](super::memory_limit), they are enforced by the shards: each leader tells its shard what
//! the other shards leave of each limit.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use rivermark_cluster::Topology;
use rivermark_commands::Command;
use rivermark_commands::command::Bound;
use rivermark_commands::limit::{DatabaseBound, Limit, Owner};
use rivermark_raft::mutants::{self, Mutant};
use rivermark_stream::Machine;
use rivermark_types::{DatabaseIndex, ShardId};
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};

use super::Node;
use super::memory_limit::is_fenced;
use crate::cluster::health::ShardUsage;
use crate::telemetry::limit_uses::LimitUse;

/// How often a node asks for the shards of which it has no replica.
const POLL_INTERVAL: Duration = Duration::from_millis(300);
const POLL_TIMEOUT: Duration = Duration::from_millis(200);
const UPDATE_TIMEOUT: Duration = Duration::from_millis(300);

/// Which shards get their bounds.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Shards {
    Led,
    /// So that a new limit holds for the commands that follow its XLIMIT SET.
    All,
}

/// Locked for a whole round, so that an earlier round cannot undo a later one.
#[derive(Default)]
pub struct DatabaseLimits(Mutex<KnownUsage>);

#[derive(Default)]
struct KnownUsage {
    /// A shard that does not respond keeps its last figures.
    by_shard: BTreeMap<ShardId, ShardUsage>,
    polled_at: Option<Instant>,
}

/// A limit, and how much of it all shards use.
#[derive(Clone, Copy)]
struct Total {
    database: DatabaseIndex,
    limit: Limit,
    max: u64,
    used: u64,
}

impl DatabaseLimits {
    /// Measures the databases that have limits, and sends the resulting bounds to the shards.
    pub async fn enforce(&self, node: &Node, shards: Shards) {
        let mut known = self.0.lock().await;
        let topology = node.cluster.topology();
        let has_limits = topology.limits().first().is_some_and(|it| matches!(it.owner, Owner::Database(_)));
        if has_limits && (shards == Shards::All || !node.cluster.raft.replicas().is_empty()) {
            known.refresh(node, &topology, shards == Shards::All).await;
        }
        // The limits may have changed while other nodes were polled.
        let topology = node.cluster.topology();
        let mut totals = known.totals(&topology);
        let has_replicas = has_limits && !node.cluster.raft.replicas().is_empty();
        node.telemetry
            .limit_uses
            .set_databases(totals.iter().filter(|_| has_replicas).map(Total::as_use).collect());
        // A standby must take all that its source has.
        if topology.standby().is_read_only() || mutants::is_on(Mutant::IgnoreDatabaseLimits) {
            totals.clear();
        }
        let targets: Vec<ShardId> = match shards {
            Shards::Led => node.shards.host.led_replicas().iter().map(|replica| replica.shard()).collect(),
            Shards::All => topology.slot_owners().map(|shard| shard.id).collect(),
        };
        let mut updates = Vec::new();
        for shard in targets {
            let wanted = bounds_for(&totals, known.by_shard.get(&shard).unwrap_or(&ShardUsage::new()));
            // A migration passes a part of each bound on with the slots. An update that was computed before would undo that.
            let keeps = |machine: &Machine| {
                is_fenced(machine) || are_near(&wanted, &machine.bounds().databases, &totals)
            };
            let replica = node.cluster.raft.replica(shard).filter(|_| shards == Shards::Led);
            if !replica.is_some_and(|replica| replica.with_machine(keeps)) {
                updates
                    .push(node.shards.clients.submit(shard, vec![Command::Bound(Bound::Databases(wanted))]));
            }
        }
        // The next round resends any bound that has not arrived.
        if !updates.is_empty() {
            let _ = timeout(UPDATE_TIMEOUT, join_all(updates)).await;
        }
    }
}

impl KnownUsage {
    async fn refresh(&mut self, node: &Node, topology: &Topology, is_urgent: bool) {
        let raft = &node.cluster.raft;
        let is_local =
            |shard: ShardId| raft.replica(shard).is_some_and(|replica| replica.load_epoch().is_some());
        if is_urgent || self.polled_at.is_none_or(|at| at.elapsed() >= POLL_INTERVAL) {
            self.polled_at = Some(Instant::now());
            let remote = topology.stream_shards().map(|shard| shard.id).filter(|shard| !is_local(*shard));
            let leaders: BTreeSet<_> = remote.filter_map(|shard| raft.leader_of(shard)).collect();
            let ask = async |leader| {
                let reported = node.health.usage_at(leader, POLL_TIMEOUT).await.into_iter();
                reported.filter(move |(shard, _)| raft.leader_of(*shard) == Some(leader))
            };
            self.by_shard.extend(join_all(leaders.into_iter().map(ask)).await.into_iter().flatten());
        }
        for replica in raft.replicas().into_iter().filter(|replica| is_local(replica.shard())) {
            let usage = replica.with_machine(|machine: &Machine| machine.usage_by_database().collect());
            self.by_shard.insert(replica.shard(), usage);
        }
        self.by_shard.retain(|shard, _| topology.shard(*shard).is_some());
    }

    fn totals(&self, topology: &Topology) -> Vec<Total> {
        let mut totals = Vec::new();
        for limits in topology.limits() {
            let Owner::Database(database) = limits.owner else { break };
            for &(limit, max) in &limits.values {
                let used = self.by_shard.values().map(|usage| used_in(usage, database, limit)).sum();
                totals.push(Total { database, limit, max, used });
            }
        }
        totals
    }
}

impl Total {
    fn as_use(&self) -> LimitUse {
        LimitUse { owner: Owner::Database(self.database), limit: self.limit, used: self.used, max: self.max }
    }
}

fn used_in(usage: &ShardUsage, database: DatabaseIndex, limit: Limit) -> u64 {
    usage.get(&database).map_or(0, |usage| usage.of(limit))
}

fn bounds_for(totals: &[Total], own: &ShardUsage) -> Vec<DatabaseBound> {
    let bound = |&Total { database, limit, max, used }: &Total| {
        let elsewhere = used - used_in(own, database, limit);
        DatabaseBound { database, limit, bytes_max: max.saturating_sub(elsewhere) }
    };
    totals.iter().map(bound).collect()
}

/// The fuller a database, the smaller the change that is worth an update.
fn are_near(wanted: &[DatabaseBound], current: &[DatabaseBound], totals: &[Total]) -> bool {
    let is_near = |((wanted, current), total): ((&DatabaseBound, &DatabaseBound), &Total)| {
        (wanted.database, wanted.limit) == (current.database, current.limit)
            && wanted.bytes_max.abs_diff(current.bytes_max) <= total.max.saturating_sub(total.used) / 8
    };
    wanted.len() == current.len() && wanted.iter().zip(current).zip(totals).all(is_near)
}

#[cfg(test)]
mod tests {
    use rivermark_commands::limit::DatabaseUsage;

    use super::*;

    #[test]
    fn a_shard_gets_what_the_others_leave_and_more_often_as_the_database_fills() {
        let (database, limit) = (DatabaseIndex::default(), Limit::Disk);
        for (used, own, current, expected, is_kept) in [
            (500, 100, None, 600, false),
            (510, 100, Some(600), 590, true),
            (990, 580, Some(600), 590, false),
            (2000, 100, Some(600), 0, false),
            (3000, 100, Some(0), 0, true),
        ] {
            let totals = [Total { database, limit, max: 1000, used }];
            let own = [(database, DatabaseUsage { disk_bytes: own, ..DatabaseUsage::default() })].into();
            let bound = |bytes_max| DatabaseBound { database, limit, bytes_max };
            let wanted = bounds_for(&totals, &own);
            assert_eq!(wanted, [bound(expected)]);
            assert_eq!(are_near(&wanted, current.map(bound).as_slice(), &totals), is_kept, "{used}");
        }
    }
}
