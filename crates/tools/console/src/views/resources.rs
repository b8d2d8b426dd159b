//! The CPU, memory and disk of nodes, against their limits.

use std::collections::BTreeMap;

use rivermark_inspect::status::{ClusterStatus, ValueTotals};
use rivermark_output::human;
use rivermark_wire::peer::NodeStatus;
use rivermark_wire::peer::StorageStatus;

use crate::html::{Block, Grid, Heading, Line, Row, Section, Span, Tone, spans};

const WARNING_PERCENT: u64 = 80;
const YEAR_SECONDS: u64 = 365 * 86_400;

/// How much of a resource is in use.
#[derive(Clone, Copy, Debug)]
struct Gauge {
    used: u64,
    limit: Option<u64>,
}

pub fn cpu(node: &NodeStatus) -> Line {
    let limit = |millicores| {
        format!("{} core{}", millicores as f64 / 1000.0, if millicores == 1000 { "" } else { "s" })
    };
    let used = |millicores| format!("{:.2}", millicores as f64 / 1000.0);
    let gauge =
        node.usage.map(|usage| Gauge { used: usage.cpu_millicores, limit: usage.cpu_limit_millicores });
    meter(gauge, used, limit, false)
}

pub fn memory(node: &NodeStatus) -> Line {
    let gauge =
        node.usage.map(|usage| Gauge { used: usage.memory_resident_bytes, limit: usage.memory_limit_bytes });
    meter(gauge, human::bytes, human::bytes, node.vitals.is_some_and(|pressure| pressure.lacks_memory))
}

pub fn disk(node: &NodeStatus) -> Line {
    let gauge =
        node.storage.map(|storage| Gauge { used: storage.disk_used_bytes, limit: storage.disk_limit_bytes });
    meter(gauge, human::bytes, human::bytes, node.storage.is_some_and(|storage| storage.is_disk_short))
}

/// `is_short` says that the node refuses writes for lack of this resource.
fn meter(
    gauge: Option<Gauge>,
    show_used: fn(u64) -> String,
    show_limit: fn(u64) -> String,
    is_short: bool,
) -> Line {
    let Some(Gauge { used, limit: Some(limit) }) = gauge else {
        return spans![gauge.map(|gauge| show_used(gauge.used))];
    };
    let percent = used.saturating_mul(100).div_ceil(limit.max(1)).min(100);
    let tone = match percent {
        _ if is_short => Tone::Bad,
        WARNING_PERCENT.. => Tone::Warn,
        _ => Tone::Plain,
    };
    spans![Span::Meter(show_used(used), show_limit(limit), percent, tone)]
}

pub fn storage(cluster: &ClusterStatus) -> Option<Section> {
    let row = |node: &NodeStatus| {
        let storage = node.storage?;
        let stored = node.usage.map(|usage| Gauge { used: usage.stored_bytes, limit: usage.maxmemory_bytes });
        let [memory, hits, _, full_in] = describe_storage(&storage);
        let full_in =
            if storage.is_disk_short { spans![Span::Badge(full_in, Tone::Bad)] } else { spans![full_in] };
        let is_full = stored.is_some_and(|stored| stored.limit.is_some_and(|max| stored.used > max));
        let stored = meter(stored, human::bytes, human::bytes, is_full);
        let cells = [spans![format!("Node {}", node.id)], stored, spans![memory], spans![hits], full_in];
        Some(Row::new(node.id, cells))
    };
    let rows: Vec<Row> = cluster.nodes.iter().filter_map(row).collect();
    let headings = ["Node", "Stored", "Entries in memory", "Cache hits", "Disk full in"].map(Heading::text);
    (!rows.is_empty()).then(|| Section::new("Storage", [Block::Grid(Grid::new(headings, rows))]))
}

pub fn values(cluster: &ClusterStatus) -> Option<Section> {
    let mut by_type = BTreeMap::<&String, ValueTotals>::new();
    for (kind, totals) in cluster.shards.iter().flat_map(|shard| &shard.values) {
        let sum = by_type.entry(kind).or_default();
        sum.keys += totals.keys;
        sum.bytes += totals.bytes;
    }
    if by_type.is_empty() {
        return None;
    }
    let rows = by_type.into_iter().map(|(kind, totals)| {
        let keys = Span::Link(kind.clone(), format!("keys?type={kind}"));
        Row::new(kind, [spans![keys], spans![totals.keys], spans![human::bytes(totals.bytes)]])
    });
    let headings = [Heading::text("Type"), Heading::numeric("Keys"), Heading::numeric("Memory")];
    Some(Section::new("Values", [Block::Grid(Grid::new(headings, rows))]))
}

/// For people: the memory for entries, the cache's hit ratio, the disk, and when it is full.
pub fn describe_storage(storage: &StorageStatus) -> [String; 4] {
    let share = |used, limit: Option<u64>| match limit {
        Some(limit) => format!("{} of {}", human::bytes(used), human::bytes(limit)),
        None => human::bytes(used),
    };
    let hits = storage
        .cache_hits
        .saturating_mul(100)
        .checked_div(storage.cache_hits.saturating_add(storage.cache_misses));
    let full_in = match storage.disk_full_in_seconds {
        _ if storage.is_disk_short => "now".to_owned(),
        Some(seconds) if seconds > YEAR_SECONDS => "over a year".to_owned(),
        Some(seconds) => human::duration(seconds * 1000),
        None => "-".to_owned(),
    };
    [
        share(storage.history_memory_bytes, Some(storage.history_memory_max_bytes)),
        hits.map_or_else(|| "-".to_owned(), |percent| format!("{percent}%")),
        share(storage.disk_used_bytes, storage.disk_limit_bytes),
        full_in,
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_meter_warns_near_its_limit_and_never_overflows() {
        for (used, limit, is_short, class, width) in [
            (79, 100, false, "plain", 79),
            (80, 100, false, "warn", 80),
            (1, 1_000_000, true, "bad", 1),
            (u64::MAX, 0, false, "warn", 100),
        ] {
            let gauge = Some(Gauge { used, limit: Some(limit) });
            let html = meter(gauge, human::bytes, human::bytes, is_short).to_string();
            assert!(
                html.contains(&format!("meter {class}")) && html.contains(&format!("\"{width}%")),
                "{html}"
            );
        }
    }
}
