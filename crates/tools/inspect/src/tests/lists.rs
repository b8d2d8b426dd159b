//! Rates, and lists that are merged from several shards.

use crate::{ListRequest, Parameters, Visibility, select};

use crate::tests::{MINUTE, Replica};

#[test]
fn rates_do_not_depend_on_the_scan_interval() {
    let mut replica = Replica::with("XADD old * f v; XADD brief * f v; PEXPIRE brief 50");
    assert_eq!(replica.scan().totals().added_per_second, None);
    for step in 1..200 {
        let totals = replica.after(100).run("XADD s * f v").scan().totals();
        assert_eq!((totals.streams, totals.added_per_second), (2, (step >= 10).then_some(10.0)));
    }
    assert_eq!(replica.after(MINUTE).run("RENAME s t").scan().totals().added_per_second, Some(0.0));
}

#[test]
fn pages_across_shards_follow_one_order_of_the_visible_rows() {
    let commands = |shard: usize| -> String {
        (shard..900)
            .step_by(3)
            .map(|number| format!("XADD s{number} * f v;").repeat(1 + number % 4))
            .collect()
    };
    let mut replicas = [0, 1, 2].map(|shard| Replica::with(&commands(shard)));
    let may = |_: Visibility, _: u8, name: &[u8]| !name.ends_with(b"7");
    let visible = (0..900u64).filter(|number| number % 10 != 7);
    let mut expected: Vec<(u64, String)> =
        visible.map(|number| (1 + number % 4, format!("s{number}"))).collect();
    expected.sort_by(|one, other| (other.0, &one.1).cmp(&(one.0, &other.1)));
    for reverse in [false, true] {
        for (page, slice) in expected.chunks(200).enumerate() {
            let query = format!("sort=entries&limit=200&offset={}&reverse={reverse}", page * 200);
            let request = ListRequest::parse(&Parameters::parse(query.as_bytes())).expect("valid");
            let parts = replicas.iter_mut().map(|replica| select::streams(replica.scan(), &request, &may));
            let listing = select::merge(&request, parts.collect(), Vec::new(), 0);
            assert_eq!(
                (listing.matched, listing.totals.entries),
                (810, expected.iter().map(|row| row.0).sum())
            );
            assert_eq!(
                listing.rows.iter().map(|row| (row.entries, row.stream.to_string())).collect::<Vec<_>>(),
                slice
            );
        }
        expected.reverse();
    }
}

#[test]
fn invalid_times_are_counted_once_their_field_is_queried() {
    let mut replica = Replica::with("XADD jobs 1 run_at soon; XADD jobs 2 run_at 5; XADD jobs 3 other x");
    let counts = |replica: &mut Replica| {
        let table = replica.scan();
        (table.streams().next().expect("a stream").row().invalid_times, table.totals().invalid_times)
    };
    assert_eq!(counts(&mut replica), (None, 0));
    let request = crate::tests::Request::from_arguments(["XRANGEBYSCORE", "jobs", "-", "+"]);
    let parsed = crate::tests::resolve(&request).and_then(|spec| spec.parse(&request, Default::default()));
    let Ok(crate::tests::Parsed::Query(query)) = parsed else { panic!("not a query") };
    replica
        .machine
        .try_query(crate::tests::UnixMillis::new(replica.now), &query, &crate::tests::NoBlobs)
        .expect("nothing is cold");
    assert_eq!(counts(&mut replica), (Some(1), 1));
    assert_eq!(counts(replica.run("XADD jobs 4 run_at 02/09/2026")), (Some(2), 2));
    assert_eq!(counts(replica.run("XDEL jobs 4; XTRIM jobs MAXLEN 2")), (Some(0), 0));
}
