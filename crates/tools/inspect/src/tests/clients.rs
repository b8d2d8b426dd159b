//! Filtering, sorting and paging the connections of several nodes.

use crate::clients::{ClientRow, ClientsRequest};
use crate::{Parameters, Text};

/// Ids 1 to 9, on three nodes in turn. A greater id is younger, and has been idle for longer.
fn row(id: u64) -> ClientRow {
    ClientRow {
        node: id % 3,
        id,
        address: format!("10.0.0.{id}:5000"),
        name: Text::of(if id < 3 { "Billing" } else { "" }),
        user: Text::of(if id == 4 { "ann" } else { "default" }),
        library: Text::of("redis-py"),
        library_version: Text::of(format!("8.{id}")),
        last_command: (id == 5).then(|| "client|list".to_owned()),
        age_ms: 100 - id,
        idle_ms: id,
        is_blocked: id > 7,
        ..ClientRow::default()
    }
}

#[test]
fn the_selections_of_nodes_merge_into_the_requested_page() {
    for (query, ids, matched, blocked) in [
        ("limit=2", &[1, 2][..], 9, 2),
        ("limit=2&offset=6", &[7, 8], 9, 2),
        ("limit=1&offset=1&reverse", &[8], 9, 2),
        ("sort=idle&limit=3", &[9, 8, 7], 9, 2),
        ("blocked", &[8, 9], 2, 2),
        ("contains=+BILL", &[1, 2], 2, 0),
        ("contains=ann", &[4], 1, 0),
        ("contains=0.0.3:", &[3], 1, 0),
        ("contains=redis-py+8.9", &[9], 1, 1),
        ("contains=CLIENT+LIST", &[5], 1, 0),
        ("id=6", &[6], 1, 0),
    ] {
        let request = ClientsRequest::parse(&Parameters::parse(query.as_bytes())).expect(query);
        let parts: Vec<_> =
            (0..3).map(|node| request.select((1..=9).map(row).filter(|row| row.node == node))).collect();
        assert!(parts.iter().all(|part| part.rows.len() <= request.offset + request.limit), "{query}");
        let listing = request.merge(parts, Vec::new());
        let found: Vec<u64> = listing.rows.iter().map(|row| row.id).collect();
        assert_eq!((&found[..], listing.matched, listing.blocked), (ids, matched, blocked), "{query}");
    }
}

#[test]
fn the_list_is_bounded() {
    let parse = |query: &str| ClientsRequest::parse(&Parameters::parse(query.as_bytes()));
    assert!(parse("limit=10000").is_ok() && parse("offset=9950").is_ok());
    assert!(parse("limit=10001").is_err() && parse("offset=9951").is_err() && parse("sort=name").is_err());
}
