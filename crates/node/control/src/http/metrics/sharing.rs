//! The series of databases, users and their limits.

use std::collections::{BTreeMap, BTreeSet};

use rivermark_commands::limit::Owner;
use rivermark_server::cluster::health::ShardUsage;
use rivermark_stream::Machine;
use rivermark_types::ShardId;

use super::exposition::Exposition;
use super::names::ShownNames;
use crate::health::sharing::of_users;
use crate::node::Node;

/// Further users are summed up without a name.
const USERS_MAX: usize = 100;
/// The fullest ones are reported.
const LIMITS_MAX: usize = 200;

pub fn add(node: &Node, led: &BTreeSet<ShardId>, shown: &ShownNames<'_>, out: &mut Exposition) {
    databases(node, led, out);
    users(node, shown, out);
    limits(node, shown, out);
    refusals(node, shown, out);
}

/// The fullest of the hidden users stands for them all, so that the alert fires for any of them.
fn limits(node: &Node, shown: &ShownNames<'_>, out: &mut Exposition) {
    let mut reported = BTreeSet::new();
    for used in node.telemetry.limit_uses.all() {
        let (kind, name) = match &used.owner {
            Owner::Database(database) => ("db", format!("db{}", database.get())),
            Owner::User(name) => ("user", shown.user_label(name)),
        };
        if reported.len() < LIMITS_MAX && reported.insert((used.limit.name(), kind, name.clone())) {
            let labels = [("limit", used.limit.name()), (kind, &name)];
            out.add("rivermark_limit", &labels, used.max);
            out.add("rivermark_limit_usage_ratio", &labels, used.ratio());
        }
    }
}

fn refusals(node: &Node, shown: &ShownNames<'_>, out: &mut Exposition) {
    for (cause, by_user) in node.telemetry.refusals.totals() {
        let mut sums = BTreeMap::<String, u64>::new();
        for (user, count) in by_user {
            *sums.entry(shown.user_label(&user)).or_default() += count;
        }
        for (user, count) in sums {
            out.add("rivermark_refusals_total", &[("cause", cause.name()), ("user", &user)], count);
        }
    }
}

/// Of the shards that the node leads, so that the sum over all nodes is that of the cluster.
fn databases(node: &Node, led: &BTreeSet<ShardId>, out: &mut Exposition) {
    let mut sums = ShardUsage::new();
    for replica in node.cluster.raft.replicas().iter().filter(|replica| led.contains(&replica.shard())) {
        replica.with_machine(|machine: &Machine| {
            for (database, usage) in machine.usage_by_database() {
                *sums.entry(database).or_default() += usage;
            }
        });
    }
    for (database, usage) in sums {
        let name = format!("db{}", database.get());
        let labels = [("db", name.as_str())];
        out.add("rivermark_database_keys", &labels, usage.keys);
        out.add("rivermark_database_memory_bytes", &labels, usage.memory_bytes);
        out.add("rivermark_database_disk_bytes", &labels, usage.disk_bytes);
    }
}

fn users(node: &Node, shown: &ShownNames<'_>, out: &mut Exposition) {
    let mut sums = BTreeMap::<String, [u64; 5]>::new();
    for (index, user) in
        of_users(&node.access.accounts(), &node.clients, &node.telemetry.refusals).iter().enumerate()
    {
        let name = if index < USERS_MAX { shown.user_label(&user.name) } else { String::new() };
        let figures =
            [user.connections, user.subscriptions, user.commands, user.written_bytes, user.script_micros];
        for (sum, figure) in sums.entry(name).or_default().iter_mut().zip(figures) {
            *sum += figure;
        }
    }
    for (name, [connections, subscriptions, commands, written_bytes, script_micros]) in sums {
        let labels = [("user", name.as_str())];
        out.add("rivermark_user_connections", &labels, connections);
        out.add("rivermark_user_subscriptions", &labels, subscriptions);
        out.add("rivermark_user_commands_total", &labels, commands);
        out.add("rivermark_user_written_bytes_total", &labels, written_bytes);
        out.add("rivermark_user_script_seconds_total", &labels, script_micros as f64 / 1e6);
    }
}
