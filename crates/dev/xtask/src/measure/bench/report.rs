//! The table of a benchmark: medians of each target's windows, and the last target's as multiples of them.

use comfy_table::{CellAlignment, Table};
use serde::{Deserialize, Serialize};

/// The peer that makes the same promise as Rivermark.
pub const REFERENCE: &str = "redis-2-disks";

/// A line of `rivermark bench --json`, and the cost that is measured here.
#[derive(Default, Deserialize, Serialize)]
pub struct Window {
    pub target: String,
    pub workload: String,
    pub connections: usize,
    pub pipeline: usize,
    pub operations: u64,
    pub ops_per_second: f64,
    pub errors: u64,
    pub p50_us: u64,
    pub p99_us: u64,
    pub max_us: u64,
    #[serde(default)]
    pub cost: Cost,
}

/// The cost of one operation, in all processes of a server.
#[derive(Default, Deserialize, Serialize)]
pub struct Cost {
    pub cpu_us: Option<f64>,
    pub log_entries: Option<f64>,
    pub messages: Option<f64>,
}

struct Column {
    title: &'static str,
    decimals: usize,
    value: fn(&Window) -> Option<f64>,
}

const RATE: Column = Column { title: "ops/s", decimals: 0, value: |w| Some(w.ops_per_second) };
const P50: Column = Column { title: "p50 ms", decimals: 2, value: |w| Some(w.p50_us as f64 / 1e3) };
const COLUMNS: [Column; 6] = [
    RATE,
    P50,
    Column { title: "p99 ms", decimals: 2, value: |w| Some(w.p99_us as f64 / 1e3) },
    Column { title: "CPU us/op", decimals: 1, value: |w| w.cost.cpu_us },
    Column { title: "log entries/op", decimals: 3, value: |w| w.cost.log_entries },
    Column { title: "messages/op", decimals: 3, value: |w| w.cost.messages },
];

impl Column {
    fn median(&self, windows: &[&Window]) -> Option<f64> {
        let mut values: Vec<f64> = windows.iter().filter_map(|window| (self.value)(window)).collect();
        values.sort_by(f64::total_cmp);
        let upper = values.get(values.len() / 2)?;
        Some(upper.midpoint(values[(values.len() - 1) / 2]))
    }
}

/// `windows` are in the order in which they were measured: load after load, and the targets in turn.
pub fn table(windows: &[Window]) -> String {
    let Some(last) = windows.last() else { return String::new() };
    let mut table = Table::new();
    table.load_style(comfy_table::presets::ASCII_MARKDOWN);
    let titles = ["load", "target"].into_iter().chain(COLUMNS.map(|column| column.title));
    table.set_header(titles.chain(["x p50", "x ops/s", "x ops/s range", "vs Redis", "errors"]));
    for of_load in windows.chunk_by(|a, b| load(a) == load(b)) {
        let of = |target: &str| of_load.iter().filter(|window| window.target == target).collect::<Vec<_>>();
        let targets = of_load.iter().take_while(|window| window.target != last.target).chain([last]);
        table.add_rows(targets.map(|window| row(&of(&window.target), &of(&last.target), &of(REFERENCE))));
    }
    for column in table.column_iter_mut().skip(2) {
        column.set_cell_alignment(CellAlignment::Right);
    }
    let legend =
        format!("x: {}'s median divided by the row's. The range is that of single rounds.", last.target);
    format!(
        "{table}\nMedians of windows taken in turn. {legend}\nvs Redis: the row's rate divided by that of {REFERENCE}.\n"
    )
}

fn load(window: &Window) -> String {
    format!("{} {}x{}", window.workload, window.connections, window.pipeline)
}

fn row(own: &[&Window], of_last: &[&Window], of_reference: &[&Window]) -> Vec<String> {
    let cell =
        |value: Option<f64>, decimals| value.map(|value| format!("{value:.decimals$}")).unwrap_or_default();
    let mut cells = vec![load(own[0]), own[0].target.clone()];
    cells.extend(COLUMNS.iter().map(|column| cell(column.median(own), column.decimals)));
    cells.extend(
        [P50, RATE].map(|column| {
            cell(column.median(of_last).zip(column.median(own)).map(|(last, own)| last / own), 2)
        }),
    );
    let ratios = || of_last.iter().zip(own).map(|(last, own)| last.ops_per_second / own.ops_per_second);
    cells.push(format!("{:.2} to {:.2}", ratios().fold(f64::MAX, f64::min), ratios().fold(0.0, f64::max)));
    cells.push(cell(
        RATE.median(own).zip(RATE.median(of_reference)).map(|(own, reference)| own / reference),
        2,
    ));
    cells.push(own.iter().map(|window| window.errors).sum::<u64>().to_string());
    cells
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_have_medians_and_the_last_target_as_their_multiple() {
        let window = |(connections, target, ops_per_second, cpu_us): (_, &str, _, _)| Window {
            target: target.to_owned(),
            connections,
            pipeline: 1,
            ops_per_second,
            workload: "feed".to_owned(),
            cost: Cost { cpu_us, log_entries: None, messages: Some(0.5) },
            p50_us: 1000,
            p99_us: ops_per_second as u64 * 10,
            ..Window::default()
        };
        let windows = [
            (1, REFERENCE, 100.0, Some(10.0)),
            (1, "ours", 300.0, Some(4.0)),
            (1, REFERENCE, 900.0, Some(10.0)),
            (1, "ours", 400.0, Some(5.0)),
            (1, REFERENCE, 200.0, Some(70.0)),
            (1, "ours", 500.0, Some(6.0)),
            (50, REFERENCE, 800.0, None),
            (50, "ours", 200.0, Some(1.0)),
        ];
        let table = table(&windows.map(window)).replace(' ', "");
        let rows: Vec<&str> = table.lines().skip(2).take(4).collect();
        let expected = [
            "|feed1x1|redis-2-disks|200|1.00|2.00|10.0||0.500|1.00|2.00|0.44to3.00|1.00|0|",
            "|feed1x1|ours|400|1.00|4.00|5.0||0.500|1.00|1.00|1.00to1.00|2.00|0|",
            "|feed50x1|redis-2-disks|800|1.00|8.00|||0.500|1.00|0.25|0.25to0.25|1.00|0|",
            "|feed50x1|ours|200|1.00|2.00|1.0||0.500|1.00|1.00|1.00to1.00|0.25|0|",
        ];
        assert_eq!(rows, expected);
    }
}
