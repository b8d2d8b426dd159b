//! Draws the table of results: a group of bars for each load, each group on a scale of its own.

use std::path::Path;

use anyhow::{Result, ensure};
use plotters::prelude::*;

const LINE: i32 = 20;
const TARGETS_LEFT: i32 = 180;
const BARS_LEFT: i32 = 320;
const BAR_MAX: f64 = 330.0;

#[derive(Debug, PartialEq)]
struct Bar<'a> {
    shape: &'a str,
    target: &'a str,
    rate: f64,
}

fn bar(line: &str) -> Option<Bar<'_>> {
    let mut cells = line.split('|').map(str::trim).skip(1);
    Some(Bar { shape: cells.next()?, target: cells.next()?, rate: cells.next()?.parse().ok()? })
}

pub fn draw(file: &Path, table: &str) -> Result<()> {
    let bars: Vec<_> = table.lines().filter_map(bar).collect();
    ensure!(!bars.is_empty(), "there is no table to draw");
    let groups: Vec<_> = bars.chunk_by(|a, b| a.shape == b.shape).collect();
    let height = u32::try_from(bars.len() + groups.len() + 1)? * LINE.unsigned_abs();
    let area = SVGBackend::new(file, (740, height)).into_drawing_area();
    area.fill(&WHITE)?;
    let write = |text: &str, x, y| area.draw(&Text::new(text.to_owned(), (x, y + 3), ("sans-serif", 16)));
    let mut y = LINE;
    for group in groups {
        let rate_max = group.iter().map(|bar| bar.rate).fold(1.0, f64::max);
        write(group[0].shape, 12, y)?;
        for Bar { target, rate, .. } in group {
            let right = BARS_LEFT + (rate / rate_max * BAR_MAX) as i32;
            let colour =
                if *target == "rivermark" { RGBColor(31, 111, 235) } else { RGBColor(170, 170, 170) };
            write(target, TARGETS_LEFT, y)?;
            area.draw(&Rectangle::new([(BARS_LEFT, y), (right, y + LINE - 4)], colour.filled()))?;
            write(&format!("{rate}/s"), right + 6, y)?;
            y += LINE;
        }
        y += LINE;
    }
    Ok(area.present()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_rows_with_rates_are_bars() {
        let table =
            "| shape | target | ops/s median |\n|---|---|---|\n| 1x1   | a |  579 | 500 |\nXADD; 16 streams";
        let bars: Vec<_> = table.lines().filter_map(bar).collect();
        assert_eq!(bars, [Bar { shape: "1x1", target: "a", rate: 579.0 }]);
    }
}
