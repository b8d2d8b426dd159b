//! Which keys a scan must return, and which it must not.

use rivermark_checkers::scans::{Change, KeyLifetime, Scan, Scans, check};

fn acknowledged(invoked_ns: u64, acknowledged_ns: u64) -> Change {
    Change { invoked_ns, acknowledged_ns: Some(acknowledged_ns) }
}

fn unknown(invoked_ns: u64) -> Change {
    Change { invoked_ns, acknowledged_ns: None }
}

/// Whether a scan from 10 to 20 may leave the key out, and whether it may return it.
fn allowed(lifetime: Option<KeyLifetime>) -> [bool; 2] {
    [None, Some("key".to_owned())].map(|returned| {
        let keys = lifetime.map(|lifetime| ("key".to_owned(), lifetime)).into_iter().collect();
        let scans = vec![Scan { invoked_ns: 10, ended_ns: 20, keys: returned.into_iter().collect() }];
        check(&Scans { keys, scans }).violations.is_empty()
    })
}

#[test]
fn a_scan_is_exact_for_keys_that_do_not_change_meanwhile() {
    let required = [false, true];
    let optional = [true, true];
    let forbidden = [true, false];
    let early = acknowledged(0, 1);
    for (creation, deletion, expected) in [
        (early, None, required),
        (early, Some(unknown(21)), required),
        (early, Some(acknowledged(20, 21)), optional),
        (early, Some(acknowledged(2, 10)), optional),
        (early, Some(unknown(2)), optional),
        (early, Some(acknowledged(2, 9)), forbidden),
        (acknowledged(0, 10), None, optional),
        (unknown(0), None, optional),
        (acknowledged(20, 21), None, optional),
        (unknown(21), None, forbidden),
    ] {
        assert_eq!(allowed(Some(KeyLifetime { creation, deletion })), expected, "{creation:?}, {deletion:?}");
    }
    assert_eq!(allowed(None), forbidden);
}
