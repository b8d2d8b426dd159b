//! The CPU, memory and disk of nodes, against their limits.

use rivermark_output::human;

use crate::backend::{Cluster, Gauge, Node};
use crate::html::{Block, Grid, Heading, Line, Row, Section, Span, Tone, spans};

const WARNING_PERCENT: u64 = 80;

pub fn cpu(node: &Node) -> Line {
    let limit = |millicores| {
        format!("{} core{}", millicores as f64 / 1000.0, if millicores == 1000 { "" } else { "s" })
    };
    let used = |millicores| format!("{:.2}", millicores as f64 / 1000.0);
    meter(node.cpu_millicores, used, limit, false)
}

pub fn memory(node: &Node) -> Line {
    meter(node.memory_bytes, human::bytes, human::bytes, node.is_memory_short)
}

pub fn disk(node: &Node) -> Line {
    meter(node.disk_bytes, human::bytes, human::bytes, node.is_disk_short)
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

pub fn storage(cluster: &Cluster) -> Option<Section> {
    let row = |node: &Node| {
        let [memory, hits, _, full_in] = node.storage.clone()?;
        let full_in =
            if node.is_disk_short { spans![Span::Badge(full_in, Tone::Bad)] } else { spans![full_in] };
        let is_full =
            node.stored_bytes.is_some_and(|stored| stored.limit.is_some_and(|max| stored.used > max));
        let stored = meter(node.stored_bytes, human::bytes, human::bytes, is_full);
        let cells = [spans![format!("Node {}", node.id)], stored, spans![memory], spans![hits], full_in];
        Some(Row::new(node.id, cells))
    };
    let rows: Vec<Row> = cluster.nodes.iter().filter_map(row).collect();
    let headings = ["Node", "Stored", "Entries in memory", "Cache hits", "Disk full in"].map(Heading::text);
    (!rows.is_empty()).then(|| Section::new("Storage", [Block::Grid(Grid::new(headings, rows))]))
}

pub fn values(cluster: &Cluster) -> Option<Section> {
    let rows = cluster.values.iter().map(|(kind, totals)| {
        Row::new(kind, [spans![kind.clone()], spans![totals.keys], spans![human::bytes(totals.bytes)]])
    });
    let headings = [Heading::text("Type"), Heading::numeric("Keys"), Heading::numeric("Memory")];
    (!cluster.values.is_empty()).then(|| Section::new("Values", [Block::Grid(Grid::new(headings, rows))]))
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
