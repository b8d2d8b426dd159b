//! How a shard handles loads that conflict with its state.

use rivermark_commands::Rejection;
use rivermark_commands::command::{GroupRef, GroupStart, XGroupCreate};
use rivermark_commands::query::XRangeByScore;
use rivermark_types::{GroupName, Score};

use super::*;

/// Two loads for a stream of nine entries.
fn two_loads() -> [Load; 2] {
    let chain = checked(&[back_up(&machine_after(vec![xadd(0, b"7"); 9]), 1, None)]).expect("intact");
    loads(&chain, 1, |_| 0).try_into().expect("the sealed blocks, and the last one")
}

#[test]
fn a_load_neither_replaces_a_stream_nor_leaves_a_gap() {
    let [first, second] = two_loads();
    for (before, next) in [
        (vec![xadd(0, b"other")], &first),
        (vec![], &second),
        (vec![Command::Load(first.clone()), xadd(0, b"new")], &second),
    ] {
        let mut machine = machine_after(before);
        let digest = machine.digest();
        assert_eq!(
            (load(&mut machine, next), machine.digest()),
            (Outcome::Rejected(Rejection::KeyExists), digest)
        );
    }
}

#[test]
fn a_group_created_by_a_client_is_not_mistaken_for_a_missing_block() {
    let [first, second] = two_loads();
    let target = GroupRef { key: key_of(0), group: GroupName::new("early".into()) };
    let create =
        XGroupCreate { target, start: GroupStart::Last, missing_key: MissingKey::Create, entries_read: None };
    let mut machine = machine_after([Command::Load(first), Command::XGroupCreate(create)]);
    let resumed = Load { position: second.position + 1, records: Bytes::new(), ..second.clone() };
    for last in [second, resumed] {
        assert_eq!(load(&mut machine, &last), Outcome::Rejected(Rejection::KeyExists));
    }
}

#[test]
fn an_expired_stream_is_deleted_by_its_last_load() {
    for (deadline, keys) in [(NOW.get(), 0), (NOW.get() + 1, 1)] {
        let [first, second] = two_loads();
        let loads = [first, Load { deadline: Some(UnixMillis::new(deadline)), ..second }];
        assert_eq!(machine_after(loads.map(Command::Load)).key_count(), keys);
    }
}

#[test]
fn a_read_by_score_between_two_loads_does_not_hide_the_second() {
    let score = Score::parse(b"7").expect("a number");
    let query = Query::XRangeByScore(XRangeByScore {
        key: key_of(0),
        field: "f".into(),
        start: score,
        end: score,
        count: None,
    });
    let mut machine = machine_after([]);
    for (one, expected) in two_loads().iter().zip([6, 9]) {
        load(&mut machine, one);
        assert!(matches!(machine.query(NOW, &query), Outcome::Entries(entries) if entries.len() == expected));
    }
}
