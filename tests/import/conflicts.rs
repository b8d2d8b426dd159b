//! An import must not destroy what it did not write.

use rivermark_tests::ports::free_base;

use crate::import::client::both_sides;
use crate::import::program::{Import, import};

#[test]
fn unrelated_streams_are_overwritten_only_on_request() {
    let (mut old, mut new, _servers) = both_sides();
    for key in ["same-id", "trimmed", "own-group", "fine"] {
        old.fill(key, 5..=9);
    }
    new.run("XADD same-id 6-0 mine 1; XADD trimmed 2-0 mine 1; XGROUP CREATE own-group g 0 MKSTREAM");
    let named =
        [r#"Left alone: "same-id""#, r#"Left alone: "trimmed""#, r#"group "g" exists only"#, "add --replace"];
    import(&old, &new, "--dry-run").exits_with(1, &named);
    import(&old, &new, "--dry-run --replace").exits_with(0, &[r#"Would replace "trimmed""#]);
    import(&old, &new, "").exits_with(1, &named);
    assert_eq!(
        ["same-id", "trimmed", "own-group", "fine"].map(|key| new.number(&format!("XLEN {key}"))),
        [1, 1, 0, 5]
    );
    import(&old, &new, "--replace").exits_with(0, &[]);
    old.assert_copied(&mut new, "same-id trimmed own-group fine");
}

#[test]
fn a_rerun_after_the_switch_undoes_nothing_and_the_switch_is_reversible() {
    let (mut old, mut new, _servers) = both_sides();
    let keys = ["added", "read", "acked"];
    for key in keys {
        old.fill(key, 1..=5);
        old.run(&format!("XGROUP CREATE {key} g 0; XREADGROUP GROUP g alice COUNT 2 STREAMS {key} >"));
    }
    import(&old, &new, "").exits_with(0, &[]);
    new.run(
        "XADD added 6-0 f v; XREADGROUP GROUP g bob STREAMS read >; XACK acked g 1-0; XADD fresh 1-0 f v",
    );
    let before = keys.map(|key| new.send(&format!("XINFO STREAM {key} FULL")));
    import(&old, &new, "--replace")
        .exits_with(1, &["newer entries", "read or acknowledged more", "Not equal: 3 of 3"]);
    assert_eq!(keys.map(|key| new.send(&format!("XINFO STREAM {key} FULL"))), before);

    new.run("XADD taken 1-0 f v; XNACK read g FAIL IDS 1 3-0");
    old.run("SET taken 1");
    if !old.is_at_least(7, 0) {
        import(&new, &old, "").exits_with(2, &["Redis 7 or later"]);
        return;
    }
    if !old.is_at_least(8, 8) {
        import(&new, &old, "").exits_with(1, &["Failed:", r#""read": the target"#, "XNACK", "Claim"]);
        old.assert_copied(&mut new, "added acked fresh");
        new.run("XAUTOCLAIM read g bob 0 0");
    }
    import(&new, &old, "--replace")
        .exits_with(1, &[r#""taken": the key holds a different type"#, "Not equal: 1 of 5"]);
    old.assert_copied(&mut new, "added read acked fresh");
}

#[test]
fn applications_that_switch_too_early_keep_their_writes() {
    let (mut old, mut new, _servers) = both_sides();
    old.run("XADD early 1-0 f v; XADD gone 1-0 f v");
    let mut running = import(&old, &new, "--follow --replace");
    running.prints("press Enter");
    new.run("XADD early 2-0 mine 1; XADD gone 2-0 mine 1");
    old.run("XADD early MAXLEN 1 3-0 f v; DEL gone");
    running.prints(r#"Left alone: "early": another client changed it"#);
    running.press_enter();
    running.exits_with(1, &["Not equal"]);
    assert_eq!([new.number("XLEN early"), new.number("XLEN gone")], [2, 2]);
}

#[test]
fn usage_errors_suggest_a_fix() {
    let (old, new, (_server, cluster)) = both_sides();
    let [old, new, http, closed] =
        [old.port, new.port, cluster.http_port(0), free_base(&[0])].map(|port| format!("127.0.0.1:{port}"));
    for (arguments, expected) in [
        (format!("{old} --to {old}"), "the same server"),
        (format!("{old} --to {}", old.replace("127.0.0.1", "localhost")), "the same server"),
        (format!("{closed} --to {new}"), "cannot reach the source"),
        (format!("{old} --to {http}"), "Check that this is the port for Redis clients"),
        (format!("http://{old} --to {new}"), "must be written as redis://"),
        (format!("{old}/16 --to {new}"), "databases 0 to 15"),
        (format!("{old} --db 1-2 --to {new}/2"), "list as many with --to-db"),
        (format!("{old} --to {new} --insecure"), "with rediss://"),
        (format!("{old} --to {new} --cacert ca.crt"), "with rediss://"),
        (format!("rediss://{old} --to {new} --cacert missing.crt"), "cannot read missing.crt"),
    ] {
        Import::start(&arguments, &[]).exits_with(2, &[expected]);
    }
    for (target, variables) in [
        (format!("--to http://{http}/"), &[][..]),
        (format!("--address {http}"), &[]),
        (String::new(), &[("RIVERMARK_ADDRESS", &http[..])]),
    ] {
        Import::start(&format!("{new} {target}"), variables).exits_with(2, &["the same server"]);
    }
    Import::start(&format!("{old} --to {closed} --dry-run"), &[])
        .exits_with(0, &["The target could not be checked"]);
}
