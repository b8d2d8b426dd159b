//! The run as a web page: a timeline of the replies that clients got, the faults, and the leaders.

use std::collections::BTreeMap;
use std::fmt::Write;

use rivermark_oracle::{Call, End};

use crate::leaders::Leaders;
use crate::nemesis::{Fault, seconds};
use crate::report::RunReport;

const WIDTH: f64 = 1400.0;
const LEFT: f64 = 95.0;
const PANEL: f64 = 110.0;
const GAP: f64 = 26.0;
const LANE: f64 = 16.0;
const NODE_COLOURS: [&str; 6] = ["#4c78a8", "#f58518", "#54a24b", "#b279a2", "#9d755d", "#72b7b2"];

/// The operations that completed within one second.
#[derive(Clone, Debug, Default)]
struct Second {
    answered: usize,
    latencies_ms: Vec<f64>,
    failed: usize,
}

/// `calls` are those of the history, and `leaders` has every change that was observed.
pub fn render(report: &RunReport, calls: &[Call], faults: &[Fault], leaders: &[Leaders]) -> String {
    let per_second = by_second(calls);
    let timeline = Timeline { length_s: per_second.len().max(1) as f64 };
    let verdict = if report.judgement.passed { "passed" } else { "FAILED" };
    let colour = if report.judgement.passed { "#2a7" } else { "#c22" };
    let chart = timeline.chart(&per_second, faults, leaders);
    let text = escaped(&report.to_string());
    format!(
        "<!doctype html><html lang=en><meta charset=utf-8><title>chaos run {seed}</title>\
         <style>body{{font:14px system-ui;margin:2em;max-width:1500px}}svg text{{font:11px system-ui}}\
         pre{{background:#f6f6f6;padding:1em;overflow:auto}}b{{color:{colour}}}</style>\
         <h1>Chaos run {seed}: <b>{verdict}</b></h1>\
         <p>{faults} faults in {length:.0} s, {calls} operations. Bands are faults, from injection to repair.</p>\
         {chart}<pre>{text}</pre></html>\n",
        seed = report.seed,
        faults = faults.len(),
        length = timeline.length_s,
        calls = calls.len(),
    )
}

fn by_second(calls: &[Call]) -> Vec<Second> {
    let mut found: BTreeMap<u64, Second> = BTreeMap::new();
    for call in calls {
        let (ended_ns, is_answered) = match &call.end {
            End::Ok { ended_ns, .. } => (*ended_ns, true),
            End::Fail { ended_ns, .. } | End::Unknown { noticed_ns: ended_ns } => (*ended_ns, false),
            End::Open => continue,
        };
        let second = found.entry(ended_ns / 1_000_000_000).or_default();
        if is_answered {
            second.answered += 1;
            second.latencies_ms.push(seconds(ended_ns - call.invoked_ns) * 1000.0);
        } else {
            second.failed += 1;
        }
    }
    let length = found.last_key_value().map_or(0, |(last, _)| last + 1);
    (0..length).map(|second| found.remove(&second).unwrap_or_default()).collect()
}

struct Timeline {
    length_s: f64,
}

impl Timeline {
    fn x(&self, at_s: f64) -> f64 {
        LEFT + (WIDTH - LEFT) * (at_s / self.length_s).min(1.0)
    }

    fn chart(&self, run: &[Second], faults: &[Fault], leaders: &[Leaders]) -> String {
        let answered: Vec<f64> = run.iter().map(|second| second.answered as f64).collect();
        let failed: Vec<f64> = run.iter().map(|second| second.failed as f64).collect();
        let latency = |share: f64| -> Vec<f64> {
            run.iter().map(|second| quantile(&second.latencies_ms, share)).collect()
        };
        let panels = [
            ("replies / s", vec![("#4c78a8", answered)]),
            ("ms, p50, p99", vec![("#bbb", latency(0.99)), ("#333", latency(0.5))]),
            ("failures / s", vec![("#c22", failed)]),
        ];
        let shards: Vec<u64> = leaders.iter().flat_map(|seen| seen.of.keys().copied()).collect();
        let lanes = shards.iter().max().map_or(0, |last| usize::try_from(*last).unwrap_or(0));
        let top = GAP + 3.0 * (PANEL + GAP);
        let height = top + lanes as f64 * LANE + GAP;
        let mut svg = format!("<svg width={WIDTH} height={height} viewBox='0 0 {WIDTH} {height}'>");
        self.bands(&mut svg, faults, height);
        for (index, (title, lines)) in panels.iter().enumerate() {
            self.panel(&mut svg, GAP + index as f64 * (PANEL + GAP), title, lines);
        }
        self.lanes(&mut svg, top, lanes, leaders);
        svg.push_str("</svg>");
        svg
    }

    fn bands(&self, svg: &mut String, faults: &[Fault], height: f64) {
        for (index, fault) in faults.iter().enumerate() {
            let (from, to) = (self.x(seconds(fault.injected_ns)), self.x(seconds(fault.healed_ns)));
            let target = fault.node.map_or_else(|| "all".to_owned(), |node| format!("node {}", node + 1));
            let (width, y) = ((to - from).max(1.0), 10.0 + (index % 2) as f64 * 10.0);
            let _ = write!(
                svg,
                "<rect x={from:.1} y=0 width={width:.1} height={height} fill='#fd8' opacity=.35><title>{kind:?} {target} \
                 at {at:.1} s</title></rect><text x={from:.1} y={y}>{kind:?}</text>",
                kind = fault.kind,
                at = seconds(fault.injected_ns),
            );
        }
    }

    fn panel(&self, svg: &mut String, top: f64, title: &str, lines: &[(&str, Vec<f64>)]) {
        let highest = lines.iter().flat_map(|(_, values)| values).copied().fold(1.0, f64::max);
        let bottom = top + PANEL;
        let _ = write!(
            svg,
            "<text x=0 y={}>{title}</text><text x=0 y={}>up to {highest:.0}</text>\
             <line x1={LEFT} x2={WIDTH} y1={bottom} y2={bottom} stroke='#999'/>",
            top + 12.0,
            top + 26.0
        );
        for (colour, values) in lines {
            let points = values.iter().enumerate().map(|(at, value)| {
                format!("{:.1},{:.1}", self.x(at as f64 + 0.5), bottom - PANEL * value / highest)
            });
            let points = points.collect::<Vec<_>>().join(" ");
            let _ = write!(svg, "<polyline fill=none stroke='{colour}' stroke-width=1.3 points='{points}'/>");
        }
    }

    fn lanes(&self, svg: &mut String, top: f64, lanes: usize, leaders: &[Leaders]) {
        for lane in 1..=lanes {
            let y = top + (lane - 1) as f64 * LANE;
            let _ = write!(svg, "<text x=0 y={}>shard {lane} led by</text>", y + 11.0);
            for (index, seen) in leaders.iter().enumerate() {
                let Some(Some(leader)) = seen.of.get(&(lane as u64)) else { continue };
                let until = leaders.get(index + 1).map_or(self.length_s, |next| seconds(next.at_ns));
                let (from, to) = (self.x(seconds(seen.at_ns)), self.x(until));
                let colour = NODE_COLOURS[usize::try_from(*leader).unwrap_or(0) % NODE_COLOURS.len()];
                let _ = write!(
                    svg,
                    "<rect x={from:.1} y={y} width={:.1} height={} fill='{colour}'><title>node {leader}</title></rect>",
                    (to - from).max(0.5),
                    LANE - 3.0
                );
            }
        }
    }
}

fn quantile(values: &[f64], share: f64) -> f64 {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    let rank = (sorted.len() as f64 * share).ceil() as usize;
    sorted.get(rank.saturating_sub(1)).copied().unwrap_or_default()
}

fn escaped(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}

#[cfg(test)]
mod tests {
    use rivermark_oracle::builder::{HistoryBuilder, added, xadd};

    use super::*;

    #[test]
    fn calls_are_counted_in_the_second_they_end_in() {
        let mut builder = HistoryBuilder::new();
        for (number, gap) in [(1, 10), (2, 500), (3, 2_000_000_000)] {
            builder.advance(gap).run(1, xadd("s", &number.to_string()), added(number));
        }
        let calls = builder.build().calls().expect("valid");
        let counts: Vec<usize> = by_second(&calls).iter().map(|second| second.answered).collect();
        assert_eq!(counts, [2, 0, 1]);
    }
}
