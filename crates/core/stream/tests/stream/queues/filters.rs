//! FILTER, and paths into JSON.

use rivermark_commands::{Command, Outcome};
use rivermark_types::versions;

use crate::queues::order::keyed;

#[test]
fn filtered_entries_are_not_queued_and_have_their_own_count() {
    let mut shards = keyed("FILTER k=a,c ORDERFIELD k", "bab-ac");
    assert_eq!(shards.read("a", 9), [2, 6]);
    let passed = shards.group("j g").passed;
    assert_eq!((passed.queued, passed.filtered, shards.account("j g")), (1, 3, (6, [0, 3, 0, 0, 0])));
    assert_eq!(shards.ms("XRANGE j - +").len(), 6);
}

#[test]
fn a_change_affects_only_entries_after_the_cursor() {
    let mut shards = keyed("FILTER k=a BACKOFF 0", "baab");
    assert_eq!(shards.read("a", 1), [2]);
    shards.ok("XGROUP SETPOLICY j g FILTER k=b");
    shards.wait(100);
    assert_eq!(shards.read("a", 9), [2, 4]);
}

#[test]
fn filtered_entries_are_finished_for_retention() {
    for noack in ["", " NOACK"] {
        let mut shards = keyed("FILTER k=a", "bbb");
        shards.ok("XCFGSET j RETAIN-ACKED 0");
        shards.wait(5_000);
        assert_eq!(shards.ms(&format!("XREADGROUP GROUP g a{noack} STREAMS j >")), [0; 0]);
        shards.wait(5_000);
        assert_eq!(
            (shards.integer("XLEN j"), shards.stream("j").lost, shards.account("j g")),
            (0, 0, (3, [0; 5]))
        );
    }
}

#[test]
fn a_path_reaches_into_json_and_a_field_of_the_same_name_does_not() {
    for (options, delivered) in [
        ("FILTER b.t=x", &[][..]),
        ("FILTERPATH b.t=x", &[1, 3, 4]),
        ("FILTERPATH b.tags[*]=n*", &[2]),
        ("ORDERFIELD b.k", &[1, 2, 3, 4]),
        ("ORDERPATH b.k", &[1, 2, 4]),
        ("ORDERPATH b.k FILTERPATH $.t=x", &[1, 4]),
    ] {
        let mut shards = keyed("FILTERPATH other=1 ORDERPATH other", "");
        shards.ok("XGROUP SETPOLICY j g FILTER  ORDERFIELD  BACKOFF 0");
        shards.ok(&format!("XGROUP SETPOLICY j g {options}"));
        for (id, json) in (1..).zip([
            r#"{"t":"x","k":1}"#,
            r#"{"k":null,"tags":["old","new"]}"#,
            r#"{"k":"1","t":"x"}"#,
            r#"{"t":"x","k":null}"#,
        ]) {
            shards.run(&format!("XADD j {id} b {json}"));
        }
        assert_eq!(shards.read("a", 9), delivered, "{options}");
    }
}

#[test]
fn entries_without_the_field_are_counted_from_their_version_on() {
    for (version, missing) in [(versions::SELECTION, 0), (versions::FIELD_COUNTS, 2)] {
        let mut shards = keyed("FILTER k=a", "-ab-a");
        shards.everywhere(&Command::Version(version));
        assert_eq!([shards.read("a", 1), shards.read("a", 1)], [[2], [5]]);
        assert_eq!(shards.group("j g").fields.filter.missing, missing);
        let Outcome::Bytes(dump) = shards.run("DUMP j") else { panic!("no dump") };
        assert_eq!(rivermark_stream::dump_version(&dump), version);
    }
}
