//! The geometry of the report's chart: faults, throughput, latency, failures and leaders over one time axis.

use std::collections::BTreeSet;

use rivermark_output::human::count;

use super::RunSummary;
use crate::clock::{SECOND_NS, human_time, seconds};
use crate::recording::Record;
use crate::verdict::Finding;

pub const LEFT: f64 = 64.0;
pub const RIGHT: f64 = 984.0;
/// Above it are the names of the faults.
pub const TOP: f64 = 96.0;
const HEADING: f64 = 34.0;
const ROW: f64 = 18.0;
const BUCKETS_MAX: u64 = 240;
const BUCKET_NS_MIN: u64 = SECOND_NS / 2;
/// Names of faults that are closer together would overlap.
const LABEL_DISTANCE: f64 = 16.0;

#[derive(Default)]
pub struct Timeline {
    ended_ns: u64,
    pub faults: Vec<Span>,
    pub panels: Vec<Panel>,
    pub lanes: Vec<Lanes>,
    pub time_ticks: Vec<Tick>,
    /// Where the time axis is.
    pub bottom: f64,
}

pub struct Tick {
    pub at: f64,
    pub label: String,
}

pub struct Span {
    pub x: f64,
    pub width: f64,
    pub label: String,
    pub tooltip: String,
    pub class: String,
}

pub struct Panel {
    pub title: &'static str,
    pub top: f64,
    pub ticks: Vec<Tick>,
    pub series: Vec<Series>,
}

pub struct Series {
    pub name: &'static str,
    pub points: String,
}

/// Rows of spans under a title.
pub struct Lanes {
    pub title: &'static str,
    pub top: f64,
    pub rows: Vec<(Tick, Vec<Span>)>,
}

impl Timeline {
    pub fn new(run: &RunSummary<'_>, records: &[&Record]) -> Self {
        let mut timeline = Self { ended_ns: run.ended_ns.max(SECOND_NS), bottom: TOP, ..Self::default() };
        let step = round_step(seconds(timeline.ended_ns) / 12.0);
        timeline.time_ticks = (0..=seconds(timeline.ended_ns) as u64 / step)
            .map(|index| Tick {
                at: timeline.x(index * step * SECOND_NS),
                label: format!("{} s", count(index * step)),
            })
            .collect();
        let mut labelled = f64::MIN;
        for fault in run.faults {
            let name = fault.node.map_or_else(|| fault.name.clone(), |node| format!("{} {node}", fault.name));
            let tooltip = format!(
                "{name}, for {}: {}",
                human_time(fault.healed_ns - fault.injected_ns),
                fault.description
            );
            let mut span = Span { tooltip, ..timeline.span(fault.injected_ns, fault.healed_ns) };
            if span.x - labelled >= LABEL_DISTANCE {
                labelled = span.x;
                span.label = name;
            }
            timeline.faults.push(span);
        }
        timeline.add_traffic(records);
        timeline.add_leaders(run);
        timeline
    }

    fn x(&self, ns: u64) -> f64 {
        rounded(LEFT + (RIGHT - LEFT) * ns.min(self.ended_ns) as f64 / self.ended_ns as f64)
    }

    fn span(&self, from_ns: u64, to_ns: u64) -> Span {
        let x = self.x(from_ns);
        let [label, tooltip, class] = <[String; 3]>::default();
        Span { x, width: rounded(self.x(to_ns) - x).max(1.0), label, tooltip, class }
    }

    fn add_traffic(&mut self, records: &[&Record]) {
        let bucket_ns = (self.ended_ns / BUCKETS_MAX).max(BUCKET_NS_MIN);
        let buckets = self.ended_ns.div_ceil(bucket_ns) as usize;
        let [mut written, mut delivered, mut failed, mut latency] = [(); 4].map(|()| vec![0.0f64; buckets]);
        let per_second = 1.0 / seconds(bucket_ns);
        for record in records {
            let bucket = ((record.exchange.ended_ns / bucket_ns) as usize).min(buckets - 1);
            written[bucket] += f64::from(u8::from(record.is_acknowledged_write())) * per_second;
            delivered[bucket] += record.entries_delivered() as f64 * per_second;
            failed[bucket] += f64::from(u8::from(record.has_failed())) * per_second;
            latency[bucket] = latency[bucket].max(seconds(record.latency_ns().unwrap_or_default()) * 1000.0);
        }
        self.add_panel(
            "Entries per second",
            132.0,
            bucket_ns,
            &[("written", written), ("received", delivered)],
        );
        self.add_panel("Longest wait for a reply, ms", 84.0, bucket_ns, &[("wait", latency)]);
        self.add_panel("Failed commands per second", 56.0, bucket_ns, &[("failed", failed)]);
    }

    fn add_panel(
        &mut self,
        title: &'static str,
        height: f64,
        bucket_ns: u64,
        series: &[(&'static str, Vec<f64>)],
    ) {
        let highest = series.iter().flat_map(|(_, values)| values).copied().fold(1.0, f64::max);
        let step = round_step(highest / (height / 28.0).floor());
        let top = self.bottom + HEADING;
        let steps = (highest / step as f64).ceil() as u64;
        let y = |value: f64| rounded(top + height * (1.0 - value / (steps * step) as f64));
        let ticks = (0..=steps)
            .map(|index| Tick { at: y((index * step) as f64), label: count(index * step) })
            .collect();
        let points = |values: &[f64]| {
            let point = |(index, value): (u64, &f64)| {
                format!("{},{} ", self.x(index * bucket_ns + bucket_ns / 2), y(*value))
            };
            (0..).zip(values).map(point).collect()
        };
        let series = series.iter().map(|(name, values)| Series { name, points: points(values) }).collect();
        self.panels.push(Panel { title, top, ticks, series });
        self.bottom = top + height;
    }

    fn add_leaders(&mut self, run: &RunSummary<'_>) {
        let shards: BTreeSet<u64> =
            run.leaders.iter().flat_map(|leaders| leaders.of_shard.keys().copied()).collect();
        let row = |shard: &u64| {
            let mut changes: Vec<_> =
                run.leaders.iter().map(|at| (at.at_ns, at.of_shard.get(shard).copied().flatten())).collect();
            changes.dedup_by_key(|(_, leader)| *leader);
            let ends = changes.iter().skip(1).map(|(at_ns, _)| *at_ns).chain([self.ended_ns]);
            let spans = changes.iter().zip(ends).filter_map(|((from_ns, leader), to_ns)| {
                let node = (*leader)?;
                let span = self.span(*from_ns, to_ns);
                let label = if span.width > 14.0 { node.to_string() } else { String::new() };
                Some(Span {
                    label,
                    tooltip: format!("node {node} leads shard {shard}"),
                    class: format!("node-{}", node % 4),
                    ..span
                })
            });
            (format!("shard {shard}"), spans.collect())
        };
        let rows = shards.iter().map(row).collect();
        self.add_lanes("Node that leads each shard", rows);
    }

    /// Shows when the cases of each finding arose.
    pub fn mark(&mut self, findings: &[Finding]) {
        let row = |(number, finding): (usize, &Finding)| {
            // Thousands of cases would be drawn on top of each other.
            let pixels: BTreeSet<u64> =
                finding.times_ns.iter().filter(|ns| **ns > 0).map(|ns| self.x(*ns) as u64).collect();
            let mark = |x: u64| Span {
                x: x as f64 - 1.5,
                width: 3.0,
                label: String::new(),
                tooltip: finding.summary.clone(),
                class: "mark".to_owned(),
            };
            (format!("finding {number}"), pixels.into_iter().map(mark).collect())
        };
        let rows = (1..).zip(findings).map(row).collect();
        self.add_lanes("When the findings arose", rows);
    }

    fn add_lanes(&mut self, title: &'static str, rows: Vec<(String, Vec<Span>)>) {
        if !rows.is_empty() {
            let top = self.bottom + HEADING;
            self.bottom = top + ROW * rows.len() as f64;
            let rows = (0..)
                .zip(rows)
                .map(|(index, (label, spans))| (Tick { at: top + ROW * f64::from(index), label }, spans));
            self.lanes.push(Lanes { title, top, rows: rows.collect() });
        }
    }
}

fn rounded(pixels: f64) -> f64 {
    (pixels * 10.0).round() / 10.0
}

/// The smallest of 1, 2, 5, 10, 20… that is at least `minimum`.
fn round_step(minimum: f64) -> u64 {
    let mut steps = (0..18).flat_map(|power| [1, 2, 5].map(|digit| digit * 10u64.pow(power)));
    steps.find(|step| *step as f64 >= minimum).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn axes_have_round_labels_and_hold_the_highest_value() {
        let mut timeline = Timeline { ended_ns: 2 * SECOND_NS, ..Timeline::default() };
        timeline.add_panel("", 112.0, SECOND_NS, &[("", vec![0.0, 1300.0])]);
        let panel = &timeline.panels[0];
        let labels: Vec<&str> = panel.ticks.iter().map(|tick| tick.label.as_str()).collect();
        assert_eq!(labels, ["0", "500", "1,000", "1,500"]);
        assert_eq!(panel.series[0].points, "294,146 754,48.9 ");
    }
}
