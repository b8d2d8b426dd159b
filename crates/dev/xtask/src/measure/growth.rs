//! `cargo xtask growth` measures how fast the cluster is as something in it grows: shards, streams,
//! connections and so on.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use clap::Args;
use plotters::prelude::*;

use crate::measure::servers::{rivermark_target, start_rivermark};
use crate::workspace::{build_release, remove_directory, target_directory};

#[derive(Args)]
pub struct GrowthArguments {
    /// Only measurements whose name contains one of these words.
    #[arg(value_name = "WHAT")]
    only: Vec<String>,
    /// Measure this binary instead of building one.
    #[arg(long)]
    binary: Option<PathBuf>,
    /// Leave out steps beyond this size.
    #[arg(long, default_value_t = u64::MAX)]
    most: u64,
}

struct Dimension {
    name: &'static str,
    /// What the rates count.
    unit: &'static str,
    steps: &'static [u64],
    /// Arguments of `rivermark bench`, with `N` for the step. The number of shards is set on the cluster
    /// instead.
    bench: &'static str,
}

const DIMENSIONS: &[Dimension] = &[
    Dimension { name: "shards", unit: "XADD", steps: &[1, 4, 16, 64], bench: "--shape 50x1" },
    Dimension {
        name: "streams",
        unit: "XADD",
        steps: &[1, 100, 10_000, 100_000],
        bench: "--shape 50x32 --fill 1 --streams N",
    },
    Dimension { name: "connections", unit: "XADD", steps: &[50, 500, 5_000, 10_000], bench: "--shape Nx1" },
    Dimension {
        name: "entries",
        unit: "XADD to one stream",
        steps: &[10_000, 100_000, 1_000_000, 10_000_000],
        bench: "--shape 50x1 --streams 1 --maxlen 100000000 --fill N",
    },
    Dimension {
        name: "entries-read",
        unit: "entries read from one stream",
        steps: &[10_000, 100_000, 1_000_000],
        bench: "--shape 16x4 --workload range --streams 1 --maxlen 100000000 --fill N",
    },
    Dimension {
        name: "payload-bytes",
        unit: "XADD",
        steps: &[1 << 10, 1 << 14, 1 << 17, 1 << 20],
        bench: "--shape 8x1 --maxlen 100 --payload-bytes N",
    },
    Dimension {
        name: "groups",
        unit: "XADD to streams with so many groups",
        steps: &[1, 10, 100, 1_000],
        bench: "--shape 50x1 --groups N",
    },
    Dimension {
        name: "pending",
        unit: "entries acked with so many pending",
        steps: &[1_000, 10_000, 100_000, 1_000_000],
        bench: "--shape 4x16 --workload group --streams 1 --maxlen 100000000 --pending N",
    },
];

/// Measures each step on a new cluster, prints a table, and draws the results in target/growth.
pub fn run(arguments: &GrowthArguments) -> Result<()> {
    let binary = arguments.binary.clone().map_or_else(build_release, Ok)?;
    let directory = target_directory().join("growth");
    std::fs::create_dir_all(&directory)?;
    let mut table =
        "| what grows | measured | size: rate per second (relative to the first) |\n|---|---|---|\n"
            .to_owned();
    let wanted =
        |name: &str| arguments.only.is_empty() || arguments.only.iter().any(|word| name.contains(word));
    for growth in DIMENSIONS.iter().filter(|growth| wanted(growth.name)) {
        let mut rates = Vec::new();
        for step in growth.steps.iter().filter(|step| **step <= arguments.most) {
            let rate = measure(&binary, growth, *step).with_context(|| format!("{} {step}", growth.name))?;
            println!("{} {step}: {rate:.0} per second", growth.name);
            rates.push((*step as f64, rate));
        }
        let first = rates.first().map_or(1.0, |(_, rate)| *rate);
        let cells = rates.iter().map(|(step, rate)| format!("{step}: {rate:.0} ({:.2})", rate / first));
        writeln!(table, "| {} | {} | {} |", growth.name, growth.unit, cells.collect::<Vec<_>>().join(", "))?;
        draw(&directory.join(format!("{}.svg", growth.name)), growth, &rates)?;
    }
    println!("\n{table}");
    Ok(())
}

fn measure(binary: &Path, growth: &Dimension, step: u64) -> Result<f64> {
    let data = target_directory().join("growth-data");
    remove_directory(&data)?;
    let shards = if growth.name == "shards" { u16::try_from(step)? } else { 3 };
    let _cluster = start_rivermark(binary, &data, 3, shards)?;
    let bench = growth.bench.replace('N', &step.to_string());
    let output = Command::new(binary)
        .args(["bench", "--json", "--rounds", "3", "--seconds", "2", "--target"])
        .arg(rivermark_target(3))
        .args(bench.split(' '))
        .output()?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let lines = output.stdout.split(|byte| *byte == b'\n').filter(|line| !line.is_empty());
    let mut rates = Vec::new();
    for line in lines {
        let found: serde_json::Value = serde_json::from_slice(line)?;
        ensure!(found["errors"] == 0, "{found}");
        rates.push(found["ops_per_second"].as_f64().context("a measurement has a rate")?);
    }
    rates.sort_by(f64::total_cmp);
    rates.get(rates.len() / 2).copied().context("nothing was measured")
}

/// Both axes are logarithmic, so that a cost that grows with the logarithm of the size looks nearly flat.
fn draw(file: &Path, growth: &Dimension, rates: &[(f64, f64)]) -> Result<()> {
    let (Some(first), Some(last)) = (rates.first(), rates.last()) else { return Ok(()) };
    let rate_max = rates.iter().map(|(_, rate)| *rate).fold(0.0, f64::max);
    let rate_min = rates.iter().map(|(_, rate)| *rate).fold(rate_max, f64::min);
    let area = SVGBackend::new(file, (640, 360)).into_drawing_area();
    area.fill(&WHITE)?;
    let mut chart = ChartBuilder::on(&area)
        .caption(format!("{} a second", growth.unit), ("sans-serif", 16))
        .margin(12)
        .x_label_area_size(40)
        .y_label_area_size(80)
        .build_cartesian_2d(
            (first.0..last.0 * 1.1).log_scale(),
            (rate_min / 10.0..rate_max * 2.0).log_scale(),
        )?;
    chart.configure_mesh().x_desc(growth.name).draw()?;
    chart.draw_series(LineSeries::new(rates.iter().copied(), &BLUE))?;
    chart.draw_series(rates.iter().map(|point| Circle::new(*point, 3, BLUE.filled())))?;
    area.present()?;
    Ok(())
}
