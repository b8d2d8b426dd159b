//! Summarizes health in a few sentences, with advice if something is wrong.

use std::cmp::Reverse;

use rivermark_inspect::queues::QueueListing;
use rivermark_inspect::status::{Finding, Health, ShardStatus};
use rivermark_inspect::{BacklogState, Gap, GroupRow, Totals};
use rivermark_output::human;

use crate::backend::Cluster;
use crate::html::{Banner, Line, Span, Tone, counted, listed, sentence, spans};

/// The page warns of a long wait when the alert rules do, even if the group works.
const UNDELIVERED_MS_MAX: u64 = 15 * 60_000;
const PENDING_MS_MAX: u64 = 60 * 60_000;
const LOSSES_UNKNOWN: &str = "Lost entries are counted once the cluster's upgrade is complete.";

fn waits_long(undelivered_at: Option<u64>, pending_at: Option<u64>, now: u64) -> bool {
    let exceeds = |at: Option<u64>, max| at.is_some_and(|at| now.saturating_sub(at) > max);
    exceeds(undelivered_at, UNDELIVERED_MS_MAX) || exceeds(pending_at, PENDING_MS_MAX)
}

pub fn unresponsive(nodes: &[u64]) -> String {
    format!("{} {} not responding", listed("node", nodes), if nodes.len() == 1 { "is" } else { "are" })
}

fn shards(ids: &[u32], one: &str, many: &str) -> String {
    format!("{} {}", listed("shard", ids), if ids.len() == 1 { one } else { many })
}

/// How many more of its nodes a shard can lose; negative if it has lost its majority.
fn failures_tolerated(shard: &ShardStatus) -> i64 {
    let voters =
        shard.all_replicas().filter(|replica| matches!(&*replica.role, "leader" | "follower" | "candidate"));
    voters.count() as i64 - (shard.all_replicas().count() as i64 / 2 + 1)
}

pub fn of_cluster(cluster: &Cluster, now: u64) -> Banner {
    let status = &cluster.status;
    let ids = |is: fn(&ShardStatus) -> bool| -> Vec<u32> {
        status.active_shards().filter(|shard| is(shard)).map(|shard| shard.id).collect()
    };
    let stopped = ids(|shard| failures_tolerated(shard) < 0);
    let at_risk = ids(|shard| failures_tolerated(shard) == 0);
    let electing = ids(|shard| failures_tolerated(shard) >= 0 && shard.leader.is_none());
    let lost: Vec<u64> = status.nodes.iter().filter(|node| !node.reachable).map(|node| node.id).collect();
    let (tone, health, meaning) = match status.health {
        _ if status.shards.is_empty() => {
            (Tone::Warn, "starting", "This node has been waiting for the others since ")
        }
        Health::Healthy => (Tone::Good, "healthy", "No problems since "),
        Health::Degraded if stopped.is_empty() => {
            (Tone::Warn, "degraded", "All streams are still reachable. The problem began at ")
        }
        _ => (Tone::Bad, "down", "The outage began at "),
    };
    let cause = if lost.is_empty() { String::new() } else { format!(": {}", unresponsive(&lost)) };
    let mut banner = Banner::new(tone, spans![format!("The cluster is {health}{cause}.")]);
    banner.lines.push(spans![meaning, Span::time(now.saturating_sub(status.for_ms), now), "."]);
    let mut say = |text: String| banner.lines.push(sentence(&text));
    if !stopped.is_empty() {
        say(format!("{} no commands without a majority of nodes", shards(&stopped, "accepts", "accept")));
    }
    if !electing.is_empty() {
        say(format!("{} a leader", shards(&electing, "is electing", "are electing")));
    }
    match status.active_shards().map(failures_tolerated).min() {
        _ if status.nodes.len() == 1 => say("with a single node, any failure stops the cluster".to_owned()),
        _ if !at_risk.is_empty() => say(format!("{} at the next failure", shards(&at_risk, "stops", "stop"))),
        Some(count @ 1..) => {
            say(format!("it would survive the loss of {}", counted(count.unsigned_abs(), "node", "nodes")))
        }
        _ => {}
    }
    if let Some(archive) = &status.archive {
        say(format!("its archive is {archive}"));
    }
    for Finding { kind, what, advice, .. } in &status.findings {
        // The banner says these in its own words.
        if kind != "node-unreachable" && kind != "no-leader" {
            say(format!("{what}: {advice}"));
        }
    }
    if let Some(node) = most_needed(cluster) {
        say(format!("bring back node {node} first, then the others"));
    } else if let Some(node) = lost.first() {
        say(format!(
            "start node {node} again. If its machine is gone, start a new node and replace node {node} with it"
        ));
        banner.commands = vec![
            "rivermark cluster add-node NEW-HOST:8379".to_owned(),
            format!("rivermark cluster replace-node {node} NEW-ID"),
        ];
    }
    banner
}

/// The lost node that the most stopped shards need. Among equals, the one seen last has the least to catch up on.
fn most_needed(cluster: &Cluster) -> Option<u64> {
    let status = &cluster.status;
    let needs = |node: u64| {
        let stopped = status.active_shards().filter(|shard| failures_tolerated(shard) < 0);
        stopped.filter(|shard| shard.all_replicas().any(|replica| replica.node == node)).count()
    };
    let lost = status.nodes.iter().filter(|node| !node.reachable && needs(node.id) > 0);
    lost.max_by_key(|node| (needs(node.id), cluster.seen_at.get(&node.id), Reverse(node.id)))
        .map(|node| node.id)
}

/// `None` without any groups or queues in use.
pub fn of_backlogs(totals: &Totals, listing: &QueueListing, now: u64) -> Option<Banner> {
    let queues = &listing.totals;
    let mut banner = Banner::new(Tone::Warn, spans!["Consumers need attention."]);
    for (state, one, many) in [
        (BacklogState::Losing, "group is losing entries", "groups are losing entries"),
        (BacklogState::Stopped, "group has stopped reading", "groups have stopped reading"),
        (BacklogState::Stuck, "group has a stuck consumer", "groups have stuck consumers"),
        (
            BacklogState::Failing,
            "group has entries that keep failing",
            "groups have entries that keep failing",
        ),
        (BacklogState::Behind, "group is falling behind", "groups are falling behind"),
    ] {
        if let count @ 1.. = totals.groups_in(state) {
            banner.tone = if banner.lines.is_empty() { Tone::of(state) } else { banner.tone };
            banner.lines.push(spans![
                Span::Link(counted(count, one, many), format!("groups?state={}", state.name())),
                "."
            ]);
        }
    }
    for (state, one, many) in [
        (
            BacklogState::Stopped,
            "queue has jobs that no worker takes",
            "queues have jobs that no worker takes",
        ),
        (BacklogState::Behind, "queue is falling behind", "queues are falling behind"),
    ] {
        if let count @ 1.. = queues.queues_in(state) {
            if state == BacklogState::Stopped {
                banner.tone = Tone::of(state);
            }
            banner.lines.push(spans![Span::link(&counted(count, one, many), "queues"), "."]);
        }
    }
    if banner.lines.is_empty() && waits_long(totals.oldest_undelivered_at, totals.oldest_pending_at, now) {
        banner
            .lines
            .push(spans![Span::link("Some entries have waited for a long time", "groups?sort=wait"), "."]);
    }
    if listing.lacks_queues {
        banner.lines.push(spans!["There are too many queues to watch them all."]);
    }
    if !banner.lines.is_empty() {
        return Some(banner);
    }
    let mut tone = Tone::Good;
    let mut lines = Vec::new();
    if totals.groups_in(BacklogState::Ok) > 0 {
        if totals.lost.is_some() {
            lines.push(spans![
                "No active group is stopped, stuck, failing, falling behind or losing entries."
            ]);
        } else {
            tone = Tone::Plain;
            lines.push(spans![LOSSES_UNKNOWN]);
        }
    }
    if queues.queues_in(BacklogState::Ok) > 0 {
        lines.push(spans!["No queue is stalled or falling behind."]);
    }
    (!lines.is_empty()).then(|| Banner { lines, ..Banner::new(tone, spans!["Consumers are keeping up."]) })
}

/// For a group without a problem.
pub fn of_group(row: &GroupRow, now: u64) -> Banner {
    let is_late = waits_long(
        row.oldest_undelivered_at,
        if row.ack_wait_ms.is_none() { row.oldest_pending_at } else { None },
        now,
    );
    let fine = if row.lost.is_some() { Tone::Good } else { Tone::Plain };
    let (tone, headline) = match row.backlog() {
        _ if row.is_paused => (Tone::Plain, "Paused."),
        _ if is_late && row.done_in_ms.is_some() => (Tone::Warn, "Catching up."),
        _ if is_late => (Tone::Warn, "Some entries have waited for a long time."),
        0 => (fine, "Up to date."),
        _ if row.consumers == 0 => (fine, "Waiting for its first consumer."),
        _ => (fine, "Working."),
    };
    Banner::new(tone, spans![headline]).line(figures(row))
}

pub fn figures(row: &GroupRow) -> Line {
    let (lost, note) = match row.worst_loss() {
        None => (String::new(), LOSSES_UNKNOWN),
        Some(0) => (", none lost".to_owned(), ""),
        Some(lost) => (format!(", {} lost", human::count(lost)), ""),
    };
    let done = row.done_in_ms.map(|ms| format!(", done in {}", human::duration(ms))).unwrap_or_default();
    let consumers = counted(row.consumers, "consumer", "consumers");
    let waiting = counted(row.backlog(), "entry in the backlog", "entries in the backlog");
    spans![format!("{consumers}, {waiting}{lost}{done}. {note}")]
}

pub fn of_gaps(gaps: &[Gap], now: u64) -> Option<Banner> {
    let missing = gaps.iter().filter(|gap| gap.as_of.is_none());
    let mut lines: Vec<Line> = missing
        .map(|gap| spans![format!("No statistics for shard {}: {}.", gap.shard, gap.reason)])
        .collect();
    let headline = if lines.is_empty() {
        "These statistics may be out of date."
    } else {
        "Some streams are missing here."
    };
    let stale: Vec<u32> = gaps.iter().filter(|gap| gap.as_of.is_some()).map(|gap| gap.shard).collect();
    if !stale.is_empty() {
        let mut line = spans![format!("No leader is responding for {}.", listed("shard", &stale))];
        // A replica that has never applied a change has no time.
        if let Some(at) = gaps.iter().filter_map(|gap| gap.as_of).filter(|at| *at > 0).min() {
            line.0.extend([" The data is shown as of ".into(), Span::time(at, now), ".".into()]);
        }
        lines.push(line);
    }
    (!gaps.is_empty()).then(|| Banner { lines, ..Banner::new(Tone::Warn, spans![headline]) })
}

/// `details` say where to find the entries.
pub fn of_invalid_times(count: u64, details: impl IntoIterator<Item = Line>) -> Option<Banner> {
    let cause = spans![
        counted(count, "entry has", "entries have"),
        " neither a time nor a number in the field that XRANGEBYSCORE reads. Write times as in 2026-02-09T10:00:00+01:00."
    ];
    let lines = std::iter::once(cause).chain(details).collect();
    (count > 0).then(|| Banner { lines, ..Banner::new(Tone::Warn, spans!["Some jobs will never be due."]) })
}

#[cfg(test)]
mod tests {
    use rivermark_inspect::status::{ClusterStatus, NodeStatus, ReplicaReport, ShardState};

    use super::*;

    fn banner_text(health: Health, lost: &[u64]) -> String {
        let replica = |node: u64| {
            let role = if lost.contains(&node) { "unreachable" } else { "follower" };
            ReplicaReport { node, role: role.to_owned(), ..ReplicaReport::default() }
        };
        let shard = |(id, nodes): (u32, [u64; 3])| ShardStatus {
            id,
            leader: Some(1),
            replicas: nodes.map(replica).into(),
            ..ShardStatus::default()
        };
        // The shard has no majority yet, which must not show in any verdict.
        let forming = ShardStatus {
            id: 4,
            replicas: vec![ReplicaReport::default(); 3],
            state: ShardState::Forming,
            ..ShardStatus::default()
        };
        let status = ClusterStatus {
            health,
            nodes: (1..=5)
                .map(|id| NodeStatus { id, reachable: !lost.contains(&id), ..NodeStatus::default() })
                .collect(),
            shards: [(1, [1, 2, 3]), (2, [3, 4, 5]), (3, [5, 1, 2])]
                .map(shard)
                .into_iter()
                .chain([forming])
                .collect(),
            ..ClusterStatus::default()
        };
        let Banner { headline, lines, commands, .. } =
            of_cluster(&Cluster { status, ..Cluster::default() }, 0);
        [headline].iter().chain(&lines).map(ToString::to_string).chain(commands).collect()
    }

    #[test]
    fn an_entry_that_is_never_acknowledged_is_not_shown_as_fine() {
        let row = GroupRow {
            lost: Some(0),
            pending: 1,
            consumers: 1,
            oldest_pending_at: Some(0),
            ..GroupRow::default()
        };
        let totals = Totals {
            lost: Some(0),
            groups: [(BacklogState::Ok, 1)].into(),
            oldest_pending_at: Some(0),
            ..Totals::default()
        };
        for (now, tone) in [(PENDING_MS_MAX, Tone::Good), (PENDING_MS_MAX + 1, Tone::Warn)] {
            assert_eq!(of_group(&row, now).tone, tone);
            assert_eq!(
                of_backlogs(&totals, &QueueListing::default(), now).map(|banner| banner.tone),
                Some(tone)
            );
        }
    }

    #[test]
    fn a_queue_in_trouble_needs_attention_beside_groups_that_keep_up() {
        let groups = Totals { lost: Some(0), groups: [(BacklogState::Ok, 1)].into(), ..Totals::default() };
        for (state, tone) in [
            (BacklogState::Ok, Tone::Good),
            (BacklogState::Behind, Tone::Warn),
            (BacklogState::Stopped, Tone::Bad),
        ] {
            let mut queues = QueueListing::default();
            queues.totals.states.insert(state, 1);
            for groups in [&groups, &Totals::default()] {
                assert_eq!(of_backlogs(groups, &queues, 0).map(|banner| banner.tone), Some(tone));
            }
        }
    }

    #[test]
    fn an_unknown_loss_is_never_shown_as_none() {
        let text = |lost| figures(&GroupRow { lost, ..GroupRow::default() }).to_string();
        assert!(text(Some(0)).contains("none lost") && text(Some(1350)).contains(", 1,350 lost"));
        assert!(!text(None).contains("none lost") && text(None).contains("upgrade is complete"));
        let totals = Totals { groups: [(BacklogState::Ok, 1)].into(), ..Totals::default() };
        assert_eq!(
            of_backlogs(&totals, &QueueListing::default(), 0).map(|banner| banner.tone),
            Some(Tone::Plain)
        );
    }

    #[test]
    fn the_verdict_names_the_impact_of_the_next_failure_and_the_fix() {
        for (health, lost, expected) in [
            (Health::Healthy, &[][..], "survive the loss of 1 node"),
            (Health::Degraded, &[2], "Shards 1 and 3 stop at the next failure."),
            (Health::Degraded, &[2], "replace-node 2"),
            (Health::Degraded, &[4], "Shard 2 stops at"),
            (Health::Down, &[2, 3, 4], "Bring back node 3 first"),
            // A leader takes a moment to notice that it has lost its majority.
            (Health::Degraded, &[3, 4], "is down: nodes 3 and 4 are not responding"),
        ] {
            assert!(banner_text(health, lost).contains(expected), "{}", banner_text(health, lost));
        }
    }
}
