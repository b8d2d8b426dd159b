//! Scans and series while slots migrate.

use crate::{Point, Range, Recording, Series, SeriesRequest, StatsScan, Text};
use rivermark_commands::command::{Bound, MigrationCommand};
use rivermark_commands::{Command, NoBlobs, PartBuilder};
use rivermark_types::{SLOT_COUNT, SessionId, ShardId, Slot, UnixMillis};

use crate::tests::{MINUTE, Replica};

fn slots_from(first: u16) -> Vec<(Slot, Slot)> {
    Vec::from_iter(Slot::new(first).zip(Slot::new(SLOT_COUNT - 1)))
}

#[test]
fn a_scan_starts_over_when_slots_that_it_has_passed_leave() {
    let names: Vec<String> = (0..1000).map(|number| format!("s{number}")).collect();
    let mut replica =
        Replica::with(&String::from_iter(names.iter().map(|name| format!("XADD {name} * f v;"))));
    let mut scan = StatsScan::begin(ShardId::new(1), None, UnixMillis::new(replica.now));
    assert!(scan.step(&replica.machine, &NoBlobs));
    let mut part = PartBuilder::new(SessionId::NONE, 0, 0);
    part.push(&Command::Bound(Bound::Slots(slots_from(0))));
    part.push(&MigrationCommand::Detach { id: 7, kept: slots_from(8192) }.into());
    replica.commit(part);
    while scan.step(&replica.machine, &NoBlobs) {}
    let table = scan.finish();
    let kept = names.iter().filter(|name| Slot::of(name.as_bytes()).get() >= 8192);
    assert_eq!((table.slot_epoch(), table.streams().count()), (7, kept.count()));
}

#[test]
fn the_series_of_a_stream_follows_its_slot() {
    let mut replica = Replica::with("");
    let mut source = Recording::default();
    let mut target = Recording::default();
    replica.scan();
    source.record(replica.after(MINUTE).run("XADD a * f v; XADD b * f v").scan(), &[], 10);
    let recorded = |recording: &Recording| {
        let request =
            |stream: Option<&str>| SeriesRequest { stream: stream.map(Text::of), ..SeriesRequest::default() };
        [Some("a"), Some("b"), None].map(|stream| !recording.points(&request(stream), replica.now).is_empty())
    };
    source.take_changed(10);
    target.adopt(source.split_off(|slot| slot == Slot::of(b"b")));
    assert_eq!((recorded(&source), recorded(&target)), ([true, false, true], [false, true, false]));
    assert_eq!(target.take_changed(10).len(), 1, "it is saved again");
    assert!(!source.has_expired(replica.now) && source.has_expired(replica.now + 8 * 24 * 60 * MINUTE));
}

#[test]
fn the_sums_cover_the_time_before_a_shard_was_added_and_after_it_was_removed() {
    let points = |minutes: &[u64], backlog| -> Vec<Point> {
        minutes.iter().map(|minute| Point { at: minute * MINUTE, backlog, ..Point::default() }).collect()
    };
    let sums = |permanent: Option<Vec<Point>>| -> Vec<u64> {
        let removed = points(&[0, 1], 10);
        let added = points(&[3], 100);
        let series = Series::merge(Range::Hour, permanent, [removed, added], 3 * MINUTE);
        series.points.iter().map(|point| point.backlog).collect()
    };
    assert_eq!(sums(Some(points(&[1, 2, 3], 1))), [11, 1, 101]);
    assert_eq!(sums(None), [10, 10, 100]);
}
