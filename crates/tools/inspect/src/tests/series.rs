//! Time series that are recorded from scans, saved, and merged.

use crate::{Point, Range, Recording, Series, SeriesRequest, Text};

use crate::tests::{MINUTE, Replica};

const ADD: &str = "XADD s * f v;";

fn request(stream: Option<&str>, group: Option<&str>, range: Range) -> SeriesRequest {
    SeriesRequest { stream: stream.map(Text::of), db: 0, group: group.map(Text::of), range, is_queue: false }
}

fn rates(point: &Point) -> (f64, Option<f64>, Option<f64>) {
    (point.added_per_second, point.delivered_per_second, point.acked_per_second)
}

#[test]
fn rates_are_the_same_at_every_resolution_and_however_scans_fall() {
    let mut replica = Replica::with("XGROUP CREATE s g $ MKSTREAM; XGROUP CREATE s other $");
    let mut recording = Recording::default();
    let mut id = 0;
    replica.scan();
    for seconds in [7, 13, 70, 30].into_iter().cycle().take(12) {
        for _ in 0..seconds {
            id += 1;
            replica.after(1000).run(&format!(
                "XADD s {id}-1 f v; XADD s {id}-2 f v; XADD s {id}-3 f v; XREADGROUP GROUP g c COUNT 3 STREAMS s >;\
                 XACK s g {id}-1; XREADGROUP GROUP other c COUNT 2 NOACK STREAMS s >"
            ));
        }
        recording.record(replica.scan(), &[], 10);
    }
    for range in Range::ALL {
        for (stream, group, read) in [(Some("s"), Some("g"), 3.0), (Some("s"), None, 5.0), (None, None, 5.0)]
        {
            let points = recording.points(&request(stream, group, range), replica.now);
            assert!(points.iter().all(|point| rates(point) == (3.0, Some(read), Some(1.0))), "{points:?}");
            assert_eq!(points.iter().map(|point| point.observed_ms).sum::<u64>(), 6 * MINUTE);
        }
    }
    let mut row = replica.group();
    recording.add_group_history(&mut row, replica.now);
    assert_eq!((row.history.len(), row.history.last()), (6, Some(&720.0)));
}

#[test]
fn a_series_keeps_a_week_in_a_fixed_size_and_can_be_restored() {
    let mut replica = Replica::with(ADD);
    let mut recording = Recording::default();
    replica.scan();
    let mut sizes = Vec::new();
    for _ in 0..2 {
        for _ in 0..8 * 24 * 12 {
            recording.record(replica.after(5 * MINUTE).run("XADD s MAXLEN 1 * f v").scan(), &[], 10);
        }
        recording.touch_all();
        sizes.push(recording.take_changed(9).iter().map(|(_, value)| value.len()).sum::<usize>());
    }
    assert!(sizes[0] == sizes[1] && sizes[0] < 8000, "{sizes:?}");
    assert!(recording.take_changed(9).is_empty());
    let mut restored = Recording::default();
    recording.touch_all();
    for (key, value) in recording.take_changed(9) {
        restored.restore(&key, &value);
        restored.restore(&key, &value.slice(..value.len() / 2));
    }
    let week = request(Some("s"), None, Range::Week);
    assert_eq!(restored.points(&week, replica.now).len(), 84);
    assert_eq!(restored.points(&week, replica.now), recording.points(&week, replica.now));
    assert_eq!(restored.points(&week, replica.now + 7 * 24 * 60 * MINUTE), []);
}

#[test]
fn only_the_busiest_streams_have_a_series_but_the_sum_covers_all() {
    let mut replica = Replica::with("XADD idle * f v");
    let mut recording = Recording::default();
    replica.scan();
    let busy: String = (1..=15).map(|number| format!("XADD s{number} * f v;").repeat(number)).collect();
    recording.record(replica.after(MINUTE).run(&busy).scan(), &[], 3);
    let recorded = |recording: &Recording, now| -> Vec<usize> {
        let name = |number| format!("s{number}");
        (1..=15)
            .filter(|n| !recording.points(&request(Some(&name(*n)), None, Range::Day), now).is_empty())
            .collect()
    };
    assert_eq!((recorded(&recording, replica.now), recording.keys().count()), (vec![13, 14, 15], 4));
    assert_eq!(recording.points(&SeriesRequest::default(), replica.now)[0].added_per_second, 2.0);
    recording.record(replica.after(MINUTE).run("DEL s15; XADD s1 * f v").scan(), &[], 3);
    assert_eq!(recorded(&recording, replica.now), [1, 13, 14]);
}

#[test]
fn reads_are_unknown_until_the_upgrade_is_complete() {
    let mut replica = Replica::before_upgrade("XGROUP CREATE s g $ MKSTREAM");
    let mut recording = Recording::default();
    replica.scan();
    recording.record(replica.after(10_000).run(ADD).scan(), &[], 3);
    assert_eq!(rates(&recording.points(&SeriesRequest::default(), replica.now)[0]), (0.1, None, None));
}

#[test]
fn replicas_fill_each_others_gaps_and_shards_add_up() {
    let point = |minute: u64, observed_ms, backlog| Point {
        at: minute * MINUTE,
        observed_ms,
        backlog,
        ..Point::default()
    };
    let restarted = [point(1, MINUTE, 1), point(2, 5000, 99)];
    let survivor = [point(2, MINUTE, 2), point(3, MINUTE, 3)];
    let other_shard =
        vec![point(0, MINUTE, 10), point(1, MINUTE, 10), point(2, MINUTE, 10), point(3, MINUTE, 10)];
    let series = Series::merge(Range::Hour, [[survivor, restarted].concat(), other_shard], [], 3 * MINUTE);
    assert_eq!(series.points, [point(1, MINUTE, 11), point(2, MINUTE, 12), point(3, MINUTE, 13)]);
}
