//! Recent cluster events, which this node derives from the differences between consecutive health checks.

use std::collections::{BTreeMap, VecDeque};

use parking_lot::Mutex;
use rivermark_console::backend::Event;
use rivermark_inspect::status::{ClusterStatus, Message};
use rivermark_server::process::clock::unix_ms;

use crate::health::shard_changes::SlotLayout;

const EVENTS_MAX: usize = 1_000;
const EVENT_AGE_MS_MAX: u64 = 7 * 24 * 60 * 60_000;

#[derive(Default)]
pub struct Events(Mutex<State>);

#[derive(Default)]
struct State {
    /// Newest first.
    events: VecDeque<Event>,
    status: Option<ClusterStatus>,
    answered_at: BTreeMap<u64, u64>,
    rebuilt: BTreeMap<u64, u64>,
}

impl Events {
    /// `rebuilt` has, for each node that answered, how many damaged replicas it has rebuilt.
    pub fn observe(&self, status: &ClusterStatus, rebuilt: impl Iterator<Item = (u64, u64)>) {
        let mut state = self.0.lock();
        for (node, count) in rebuilt {
            state.answered_at.insert(node, unix_ms());
            if state.rebuilt.insert(node, count).unwrap_or(0) < count {
                state.note(format!("node {node} has rebuilt damaged data from its peers").into());
            }
        }
        // Checks run concurrently, and one that began earlier would show slots migrating back.
        if state.status.as_ref().is_some_and(|before| before.epoch > status.epoch) {
            return;
        }
        // Elections in a cluster that is still starting are not worth reporting.
        if (state.status.is_some() || status.shards.iter().all(|shard| shard.leader.is_some()))
            && !status.shards.is_empty()
            && let Some(before) = state.status.replace(status.clone())
        {
            for what in changes(&before, status) {
                state.note(what);
            }
        }
    }

    /// Adds the events from before the node's start, which are given oldest first.
    pub fn restore(&self, events: Vec<Event>) {
        let mut state = self.0.lock();
        state.events.extend(events.into_iter().rev());
        state.events.truncate(EVENTS_MAX);
    }

    /// The events of the last week, newest first.
    pub fn latest(&self) -> Vec<Event> {
        let oldest = unix_ms().saturating_sub(EVENT_AGE_MS_MAX);
        self.0.lock().events.iter().filter(|event| event.at >= oldest).cloned().collect()
    }

    pub fn seen_at(&self, node: u64) -> Option<u64> {
        self.0.lock().answered_at.get(&node).copied()
    }
}

impl State {
    fn note(&mut self, what: Message) {
        self.events.push_front(Event { at: unix_ms(), what });
        self.events.truncate(EVENTS_MAX);
    }
}

fn changes(before: &ClusterStatus, now: &ClusterStatus) -> Vec<Message> {
    let only_in = |one: &ClusterStatus, other: &ClusterStatus| {
        let mut findings = one.findings.clone();
        findings.retain(|a| {
            !other.findings.iter().any(|b| (&a.kind, a.node, a.shard) == (&b.kind, b.node, b.shard))
        });
        findings.into_iter()
    };
    let mut changes: Vec<Message> = only_in(now, before).map(|finding| finding.message()).collect();
    changes.extend(only_in(before, now).filter_map(|finding| match (&*finding.kind, finding.node) {
        (_, Some(id)) if !now.nodes.iter().any(|node| node.id == id && node.reachable) => None,
        ("node-unreachable", Some(id)) => Some(format!("node {id} is reachable again").into()),
        ("no-leader", _) => None,
        _ => Some(Message::from("resolved: ").and(finding.message())),
    }));
    changes.extend(layout_changes(before, now).into_iter().map(Message::from));
    changes
}

fn layout_changes(before: &ClusterStatus, now: &ClusterStatus) -> Vec<String> {
    let mut changes = Vec::new();
    let description = |status: &ClusterStatus| status.goal.as_ref().map(|goal| goal.description.clone());
    match (description(before), description(now)) {
        (before, Some(goal)) if before.as_ref() != Some(&goal) => {
            changes.push(format!("the cluster has the goal: {goal}"))
        }
        (Some(goal), None) => changes.push(format!("the goal has ended: {goal}")),
        _ => {}
    }
    for node in now.nodes.iter().map(|node| node.id) {
        if is_drained(now, node) && !is_drained(before, node) {
            changes.push(format!("node {node} is drained and holds no replicas"));
        }
    }
    changes.extend(SlotLayout::from(before).changes_to(&now.into()));
    for shard in now.shards.iter().filter(|shard| shard.state.is_active()) {
        let has_changed = before
            .shards
            .iter()
            .any(|old| old.id == shard.id && old.state.is_active() && old.leader != shard.leader);
        if let Some(leader) = shard.leader
            && has_changed
        {
            changes.push(format!("node {leader} became leader of shard {}", shard.id));
        }
    }
    changes
}

fn is_drained(status: &ClusterStatus, id: u64) -> bool {
    let mut replicas = status.shards.iter().flat_map(|shard| shard.replicas.iter().chain(&shard.outgoing));
    status.nodes.iter().any(|node| node.id == id && node.is_draining)
        && replicas.all(|replica| replica.node != id)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::health::checks::tests::status;

    #[test]
    fn a_drain_is_reported_once_when_the_last_replica_has_left() {
        let mut moving = status();
        moving.nodes[2].is_draining = true;
        let shard = &mut moving.shards[0];
        shard.outgoing = shard.replicas.split_off(2);
        let mut drained = moving.clone();
        drained.shards[0].outgoing.clear();

        assert_eq!(changes(&status(), &moving), []);
        assert_eq!(changes(&moving, &drained), ["node 3 is drained and holds no replicas".into()]);
        assert_eq!(changes(&drained, &drained), []);
    }
}
