//! Charts as SVG: sparklines for tables, and time charts with axes. The script adds the values under the pointer.

use askama::Template;
use askama::filters::HtmlSafe;
use rivermark_inspect::{Point, Range, Series};
use rivermark_output::human;

/// The width and the height that a chart is drawn in. The style sheet stretches it.
const SIZE: f64 = 1000.0;
const GRID_LINES_MAX: f64 = 4.0;
const HOUR_MS: u64 = 3_600_000;
const DAY_MS: u64 = 24 * HOUR_MS;
/// From 1 January 1970.
const WEEKDAYS: [&str; 7] = ["Thu", "Fri", "Sat", "Sun", "Mon", "Tue", "Wed"];

/// Draws into a square of 100 by 100, which the style sheet stretches.
#[derive(Clone, Template)]
#[template(path = "sparkline.html")]
pub struct Sparkline {
    points: String,
}

impl HtmlSafe for Sparkline {}

impl Sparkline {
    /// Without a history there is no line to draw.
    pub fn of(history: &[f64], now: f64) -> Option<Self> {
        let peak = history.iter().copied().fold(now, f64::max);
        let point = |(minute, value): (usize, &f64)| {
            format!("{:.0},{:.0}", minute as f64 * 100.0 / history.len() as f64, 100.0 - value * 100.0 / peak)
        };
        (!history.is_empty() && peak > 0.0).then(|| {
            let points: Vec<String> = history.iter().chain([&now]).enumerate().map(point).collect();
            Self { points: points.join(" ") }
        })
    }
}

/// One quantity of a series.
#[derive(Clone, Copy)]
pub struct Metric {
    /// In lower case, it is also the class that selects the colour.
    pub label: &'static str,
    pub value: fn(&Point) -> Option<f64>,
    pub format: fn(f64) -> String,
}

#[derive(Template)]
#[template(path = "chart.html", whitespace = "suppress")]
pub struct Chart {
    title: &'static str,
    /// For screen readers.
    summary: String,
    curves: Vec<Curve>,
    /// From the top, with the position in percent.
    levels: Vec<(String, String)>,
    ticks: Vec<(String, String)>,
    first_at: u64,
    step_ms: u64,
    /// The formatted values of each step, separated by `|`, and the steps by `;`.
    readout: String,
}

impl HtmlSafe for Chart {}

struct Curve {
    label: &'static str,
    latest: String,
    line: String,
    area: String,
}

impl Chart {
    pub fn new(title: &'static str, metrics: &[Metric], series: &Series, range: Range) -> Self {
        let times: Vec<u64> = range.times(series.now).collect();
        let steps: Vec<Option<&Point>> =
            times.iter().map(|at| series.points.iter().find(|point| point.at == *at)).collect();
        let peak = |metric: &Metric| series.points.iter().filter_map(metric.value).fold(0.0, f64::max);
        let (interval, intervals) = scale(metrics.iter().map(peak).fold(0.0, f64::max));
        let shown = |metric: &Metric, point: Option<&Point>| {
            point.and_then(metric.value).map_or_else(|| "–".to_owned(), metric.format)
        };
        let curve = |metric: &Metric| {
            let top = interval * f64::from(intervals);
            let heights: Vec<_> = steps.iter().map(|step| Some(step.and_then(metric.value)? / top)).collect();
            let (line, area) = paths(&heights);
            Curve { label: metric.label, latest: shown(metric, series.points.last()), line, area }
        };
        let readout = |step: &Option<&Point>| {
            let values = step.iter().flat_map(|_| metrics).map(|metric| shown(metric, *step));
            values.collect::<Vec<_>>().join("|")
        };
        let level = |number: u32| {
            (
                format!("{:.1}", 100.0 - f64::from(100 * number) / f64::from(intervals)),
                short(interval * f64::from(number)),
            )
        };
        let peaks = metrics
            .iter()
            .map(|metric| format!(" {} peaked at {}.", metric.label, (metric.format)(peak(metric))));
        Self {
            title,
            summary: format!("{title}, in the last {}.{}", range.name(), peaks.collect::<String>()),
            curves: metrics.iter().map(curve).collect(),
            levels: (0..=intervals).rev().map(level).collect(),
            ticks: ticks(&times, range),
            first_at: times.first().copied().unwrap_or(0),
            step_ms: range.step_ms(),
            readout: steps.iter().map(readout).collect::<Vec<_>>().join(";"),
        }
    }
}

/// The round distance between grid lines, and how many of them reach the peak.
fn scale(peak: f64) -> (f64, u32) {
    let least = if peak > 0.0 { (peak / GRID_LINES_MAX).max(0.01) } else { 1.0 };
    let magnitude = 10f64.powf(least.log10().floor());
    let interval =
        [1.0, 2.0, 5.0].map(|digit| digit * magnitude).into_iter().find(|interval| *interval >= least);
    let interval = interval.unwrap_or(10.0 * magnitude);
    (interval, (peak / interval).ceil().max(1.0) as u32)
}

/// `0.05`, `200` or `1.5k`.
fn short(value: f64) -> String {
    let (divisor, unit) = [(1e9, "G"), (1e6, "M"), (1e3, "k")]
        .into_iter()
        .find(|(divisor, _)| value >= *divisor)
        .unwrap_or((1.0, ""));
    format!("{}{unit}", (value / divisor * 100.0).round() / 100.0)
}

/// The line and the area below it, both interrupted where a value is missing. Heights are between 0 and 1.
fn paths(heights: &[Option<f64>]) -> (String, String) {
    let x = |index: usize| index as f64 * SIZE / (heights.len() - 1) as f64;
    let mut line = String::new();
    let mut area = String::new();
    let mut start = 0;
    for run in heights.split(Option::is_none) {
        let point =
            |(index, height): (usize, &f64)| format!("{:.0},{:.0}", x(start + index), SIZE * (1.0 - height));
        let points = run.iter().flatten().enumerate().map(point).collect::<Vec<_>>().join(" ");
        if !run.is_empty() {
            // With round caps, the last segment makes a single point visible.
            line += &format!("M{points}h0");
            area += &format!("M{points}V{SIZE}H{:.0}z", x(start));
        }
        start += run.len() + 1;
    }
    (line, area)
}

/// Round times in UTC, with their positions in percent. Those at the edges would be cut off.
fn ticks(times: &[u64], range: Range) -> Vec<(String, String)> {
    let every_ms = match range {
        Range::Hour => HOUR_MS / 4,
        Range::Day => 6 * HOUR_MS,
        Range::Week => DAY_MS,
    };
    let tick = |(index, at): (usize, &u64)| {
        let percent = index as f64 * 100.0 / (times.len() - 1) as f64;
        let utc = human::utc(*at);
        let label =
            if range == Range::Week { WEEKDAYS[(at / DAY_MS % 7) as usize] } else { utc.get(11..16)? };
        (at.is_multiple_of(every_ms) && percent <= 96.0).then(|| (format!("{percent:.1}"), label.to_owned()))
    };
    times.iter().enumerate().filter_map(tick).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sparkline_runs_from_the_first_minute_to_now() {
        assert!(Sparkline::of(&[], 5.0).is_none() && Sparkline::of(&[0.0], 0.0).is_none());
        assert!(Sparkline::of(&[0.0, 8.0], 2.0).expect("a line").to_string().contains(" 0,100 50,0 100,75 "));
    }

    #[test]
    fn the_axis_has_round_numbers_and_reaches_the_peak() {
        for (peak, expected) in [
            (0.0, "1"),
            (0.12, "0.05 0.1 0.15"),
            (8.0, "2 4 6 8"),
            (1250.0, "500 1k 1.5k"),
            (3e6, "1M 2M 3M"),
        ] {
            let (interval, intervals) = scale(peak);
            let labels: Vec<_> = (1..=intervals).map(|number| short(interval * f64::from(number))).collect();
            assert_eq!(labels.join(" "), expected);
        }
    }

    #[test]
    fn a_gap_is_not_drawn_as_zero() {
        let (line, _) = paths(&[Some(0.0), Some(1.0), None, None, Some(0.5)]);
        assert_eq!(line, "M0,1000 250,0h0M1000,500h0");
    }

    #[test]
    fn ticks_are_round_times() {
        // Monday, 9 February 2026, 10:07 UTC.
        let labels = |range: Range| {
            let ticks = ticks(&Vec::from_iter(range.times(1_770_631_620_000)), range);
            ticks.into_iter().map(|(_, label)| label).collect::<Vec<_>>().join(" ")
        };
        let expected = ["09:15 09:30 09:45 10:00", "12:00 18:00 00:00 06:00", "Tue Wed Thu Fri Sat Sun Mon"];
        assert_eq!(Range::ALL.map(labels), expected);
    }
}
