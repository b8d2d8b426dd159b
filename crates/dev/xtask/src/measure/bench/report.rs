//! The table of a benchmark: medians of each target's windows, and the last target's as multiples of them.

use comfy_table::{CellAlignment, Table};
use serde::{Deserialize, Serialize};

/// A line of `rivermark bench --json`, and the CPU time that is measured here.
#[derive(Default, Deserialize, Serialize)]
pub struct Window {
    pub target: String,
    connections: usize,
    pipeline: usize,
    ops_per_second: f64,
    errors: u64,
    p50_us: u64,
    p99_us: u64,
    max_us: u64,
    pub cpu_us_per_write: Option<f64>,
}

struct Column {
    title: &'static str,
    ratio_title: &'static str,
    decimals: usize,
    value: fn(&Window) -> Option<f64>,
}

const COLUMNS: [Column; 4] = [
    Column { title: "ops/s", ratio_title: "x ops/s", decimals: 0, value: |w| Some(w.ops_per_second) },
    Column { title: "p50 ms", ratio_title: "x p50", decimals: 2, value: |w| Some(w.p50_us as f64 / 1e3) },
    Column { title: "p99 ms", ratio_title: "x p99", decimals: 2, value: |w| Some(w.p99_us as f64 / 1e3) },
    Column { title: "CPU us/write", ratio_title: "x CPU", decimals: 1, value: |w| w.cpu_us_per_write },
];

impl Column {
    fn median(&self, windows: &[&Window]) -> Option<f64> {
        let mut values: Vec<f64> = windows.iter().filter_map(|window| (self.value)(window)).collect();
        values.sort_by(f64::total_cmp);
        let upper = values.get(values.len() / 2)?;
        Some(upper.midpoint(values[(values.len() - 1) / 2]))
    }
}

/// `windows` are in the order in which they were measured: shape after shape, and the targets in turn.
pub fn table(windows: &[Window]) -> String {
    let Some(last) = windows.last() else { return String::new() };
    let mut table = Table::new();
    table.load_preset(comfy_table::presets::ASCII_MARKDOWN);
    let titles = ["shape", "target"].into_iter().chain(COLUMNS.map(|column| column.title));
    table.set_header(titles.chain(COLUMNS.map(|column| column.ratio_title)).chain(["ops/s range", "errors"]));
    for of_shape in windows.chunk_by(|a, b| (a.connections, a.pipeline) == (b.connections, b.pipeline)) {
        let of = |target: &str| of_shape.iter().filter(|window| window.target == target).collect::<Vec<_>>();
        let targets = of_shape.iter().take_while(|window| window.target != last.target).chain([last]);
        table.add_rows(targets.map(|window| row(&of(&window.target), &of(&last.target))));
    }
    table.column_iter_mut().skip(2).for_each(|column| column.set_cell_alignment(CellAlignment::Right));
    format!("{table}\nMedians of windows taken in turn. x: {}'s median divided by the row's.\n", last.target)
}

fn row(own: &[&Window], of_last: &[&Window]) -> Vec<String> {
    let cell =
        |value: Option<f64>, decimals| value.map(|value| format!("{value:.decimals$}")).unwrap_or_default();
    let mut cells = vec![format!("{}x{}", own[0].connections, own[0].pipeline), own[0].target.clone()];
    cells.extend(COLUMNS.iter().map(|column| cell(column.median(own), column.decimals)));
    cells.extend(
        COLUMNS.iter().map(|column| {
            cell(column.median(of_last).zip(column.median(own)).map(|(last, own)| last / own), 2)
        }),
    );
    let rates = || own.iter().map(|window| window.ops_per_second);
    cells.push(format!("{:.0} to {:.0}", rates().fold(f64::MAX, f64::min), rates().fold(0.0, f64::max)));
    cells.push(own.iter().map(|window| window.errors).sum::<u64>().to_string());
    cells
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_have_medians_and_the_last_target_as_their_multiple() {
        let window = |(connections, target, ops_per_second, cpu_us_per_write): (_, &str, _, _)| Window {
            target: target.to_owned(),
            connections,
            pipeline: 1,
            ops_per_second,
            cpu_us_per_write,
            p50_us: 1000,
            p99_us: ops_per_second as u64 * 10,
            ..Window::default()
        };
        let windows = [
            (1, "peer", 100.0, Some(10.0)),
            (1, "ours", 300.0, Some(4.0)),
            (1, "peer", 900.0, Some(10.0)),
            (1, "ours", 400.0, Some(5.0)),
            (1, "peer", 200.0, Some(70.0)),
            (1, "ours", 500.0, Some(6.0)),
            (50, "peer", 800.0, None),
            (50, "ours", 200.0, Some(1.0)),
        ];
        let table = table(&windows.map(window)).replace(' ', "");
        let rows: Vec<&str> = table.lines().skip(2).take(4).collect();
        let expected = [
            "|1x1|peer|200|1.00|2.00|10.0|2.00|1.00|2.00|0.50|100to900|0|",
            "|1x1|ours|400|1.00|4.00|5.0|1.00|1.00|1.00|1.00|300to500|0|",
            "|50x1|peer|800|1.00|8.00||0.25|1.00|0.25||800to800|0|",
            "|50x1|ours|200|1.00|2.00|1.0|1.00|1.00|1.00|1.00|200to200|0|",
        ];
        assert_eq!(rows, expected);
    }
}
