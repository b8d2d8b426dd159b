//! The charts of the cluster, a stream, a group or a queue.

use rivermark_inspect::{Failure, Range, SeriesRequest, link};
use rivermark_output::human;

use crate::context::{RequestContext, Target};
use crate::html::{Block, Chart, Line, Metric, Section, Span, Tone, spans};

const ADDED: Metric =
    Metric { label: "Added", value: |point| Some(point.added_per_second), format: human::rate };
const READ: Metric = Metric { label: "Read", value: |point| point.delivered_per_second, format: human::rate };
const TAKEN: Metric = Metric { label: "Taken", ..READ };
const ACKED: Metric =
    Metric { label: "Acknowledged", value: |point| point.acked_per_second, format: human::rate };
const LOST: Metric = Metric { label: "Lost", value: |point| point.lost_per_second, format: human::rate };
const BACKLOG: Metric = Metric {
    label: "Backlog",
    value: |point| Some(point.backlog as f64),
    format: |count| human::count(count as u64),
};

/// `None` if the user may not see the series, or if the node knows no shard yet. Without a target, it is the cluster's.
pub async fn section(
    context: &RequestContext<'_>,
    target: Option<&Target>,
) -> Result<Option<Section>, Failure> {
    let range = Range::parse(context.query)?;
    let request = SeriesRequest {
        stream: target.map(|target| target.stream.clone()),
        db: target.map_or(0, |target| target.db),
        group: target.and_then(|target| target.group.clone()),
        range,
        is_queue: false,
    };
    let Ok(series) = context.user.ask(request).await else { return Ok(None) };
    let occurs = |metric: &Metric| series.points.iter().filter_map(metric.value).any(|value| value > 0.0);
    let is_known = |metric: &Metric| series.points.iter().filter_map(metric.value).next().is_some();
    let has_groups =
        target.is_some_and(|target| target.group.is_some()) || [READ, ACKED, BACKLOG].iter().any(occurs);
    let mut rates = vec![ADDED];
    rates.extend([READ, ACKED].into_iter().filter(|metric| has_groups && is_known(metric)));
    rates.extend(Some(LOST).filter(occurs));
    let block = if series.points.is_empty() {
        nothing_recorded(range)
    } else {
        let backlog = has_groups.then(|| Chart::new("Backlog", &[BACKLOG], &series, range));
        Block::Charts(
            [Chart::new("Entries per second", &rates, &series, range)].into_iter().chain(backlog).collect(),
        )
    };
    let path = target.map_or("./", |target| if target.group.is_some() { "group" } else { "stream" });
    Ok(Some(Section::new("Activity", [block]).aside(ranges(context, path, range))))
}

/// `None` if the user may not see the series.
pub async fn of_queue(context: &RequestContext<'_>, queue: &Target) -> Result<Option<Section>, Failure> {
    let range = Range::parse(context.query)?;
    let request = SeriesRequest::of_queue(queue.stream.clone(), queue.db, range);
    let Ok(series) = context.user.ask(request).await else { return Ok(None) };
    let block = if series.points.is_empty() {
        nothing_recorded(range)
    } else {
        Block::Charts(vec![
            Chart::new("Jobs per second", &[ADDED, TAKEN], &series, range),
            Chart::new("Backlog", &[BACKLOG], &series, range),
        ])
    };
    Ok(Some(Section::new("Activity", [block]).aside(ranges(context, "queue", range))))
}

fn nothing_recorded(range: Range) -> Block {
    Block::Empty(spans![format!("No activity was recorded in the last {}.", range.name())])
}

fn ranges(context: &RequestContext<'_>, path: &str, current: Range) -> Line {
    let choice = |range: Range| {
        let label = range.name()[..1].to_uppercase() + &range.name()[1..];
        let query = context.query.without(&["range", "after"]).with("range", range.name());
        if range == current {
            Span::Badge(label, Tone::Plain)
        } else {
            Span::Link(label, format!("{}#charts", link(path, &query)))
        }
    };
    Line([Span::Muted("Times in UTC".to_owned())].into_iter().chain(Range::ALL.map(choice)).collect())
}
