//! Reading entries.

use crate::peek::Peek;
use crate::{Entries, EntriesRequest, Failure, Parameters, Text, Visibility};
use rivermark_commands::NoBlobs;
use rivermark_types::UnixMillis;

use crate::tests::Replica;

fn peek(replica: &mut Replica, query: &str, visible: &[Visibility]) -> Result<Entries, Failure> {
    replica.scan();
    let table = replica.table.as_ref().expect("scanned");
    let now = UnixMillis::new(replica.now);
    let request = EntriesRequest::parse(&Parameters::parse(query.as_bytes()).with("stream", "s"))?;
    Peek {
        machine: &replica.machine,
        blobs: &NoBlobs,
        table,
        now,
        may: &|visibility, _, _| visible.contains(&visibility),
    }
    .entries(&request)
}

#[test]
fn entries_come_in_the_order_that_the_request_implies() {
    let mut replica = Replica::with(&(1..=250).map(|id| format!("XADD s {id} f v;")).collect::<String>());
    replica.run("XDEL s 101; XGROUP CREATE s g 0; XREADGROUP GROUP g c COUNT 3 STREAMS s >");
    replica.after(1).run("XCLAIM s g c 0 1 RETRYCOUNT 5");
    for (query, ids, more) in [
        ("limit=2", &[250, 249][..], true),
        ("to=102&limit=3", &[102, 100, 99], true),
        ("from=100&to=102&limit=2", &[100, 102], false),
        ("from=200&to=3", &[], false),
        ("id=7&id=101&id=2", &[7, 2], false),
        ("group=g", &[2, 3, 1], false),
        ("group=g&from=2", &[2, 3], false),
        ("group=g&failed", &[1], false),
    ] {
        let found = peek(&mut replica, query, &Visibility::ALL).expect(query);
        let found_ids: Vec<u64> = found.entries.iter().map(|entry| entry.id.0.ms).collect();
        assert_eq!((&found_ids[..], found.more), (ids, more), "{query}");
    }
}

#[test]
fn clipping_keeps_characters_whole_and_repeated_names_apart() {
    let found =
        peek(&mut Replica::with("XADD s 1 f äää f abc g x"), "bytes-max=3&fields-max=2", &Visibility::ALL);
    let entry = &found.expect("allowed").entries[0];
    assert_eq!(entry.fields, ["ä", "abc"].map(|value| (Text::of("f"), Text::of(value))));
    assert_eq!((&entry.value_bytes[..], entry.fields_left_out), (&[6, 3][..], 1));
}

#[test]
fn a_response_stops_growing_at_four_mebibytes() {
    let mut replica = Replica::with(&format!("XADD s * f {};", "x".repeat(2 << 20)).repeat(3));
    let found = peek(&mut replica, "", &Visibility::ALL).expect("allowed");
    assert_eq!((found.entries.len(), found.more), (2, true));
}

#[test]
fn each_part_needs_its_own_permission() {
    let mut replica = Replica::with("XADD s 1 f v; XGROUP CREATE s g 0; XREADGROUP GROUP g c STREAMS s >");
    assert!(
        peek(&mut replica, "group=g", &[Visibility::Pending]).expect("allowed").entries[0].fields.is_empty()
    );
    assert_eq!(peek(&mut replica, "group=g", &[Visibility::Entries]), Err(Failure::may_not_run("xpending")));
    assert_eq!(peek(&mut replica, "", &[]), peek(replica.run("DEL s"), "", &Visibility::ALL));
}
