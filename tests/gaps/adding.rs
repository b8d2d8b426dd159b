//! `rivermark add --idempotent-id`.

use std::time::Duration;

use rand::RngExt;
use rivermark_output::gaps::Gap;
use rivermark_tests::Cluster;
use serde_json::json;

use super::contents::texts;
use super::{Judge, Run};
use crate::backup::operator::Operator;
use crate::import::client::Client;

pub const KINDS: &[Gap] = &[Gap::Entries];
const CASES: usize = 10;

#[test]
fn a_load_succeeds_only_if_the_stream_has_each_entry_of_the_file_once() {
    let cluster = Cluster::start(1, 1);
    let operator = Operator::new();
    let mut judge = Judge::new(KINDS);
    let mut client = Client::open(cluster.port(0));
    let mut refused_repeats = 0;
    for case in 0..CASES {
        // Files have equal lines too.
        let mut items = Vec::from_iter(
            (0..judge.random.random_range(1..900)).map(|_| judge.random.random::<u8>().to_string()),
        );
        let has_other_stream = case % 5 == 0;
        let mut lines = Vec::from_iter(items.iter().map(|item| json!({ "item": item }).to_string()));
        if has_other_stream {
            lines.push(
                json!({ "saved_from": [0, "other"], "id": "1-0", "fields": [["item", "other"]] }).to_string(),
            );
            items.push("other".to_owned());
        }
        std::fs::write(operator.path("file"), lines.join("\n")).expect("it is writable");
        let expires = case % 2 == 1;
        client.run(&format!(
            "FLUSHALL; XGROUP CREATE s g 0 MKSTREAM; XCFGSET s IDMP-DURATION {}",
            if expires { 1 } else { 999 }
        ));
        let command = || operator.command(&cluster, "add s --file file --idempotent-id march");
        if judge.random.random() {
            judge.interrupt(&mut command(), 200);
        }
        for _ in 0..2 {
            let run = Run::of(&mut command());
            let entries = client.send("XRANGE s - +");
            let loaded =
                Vec::from_iter(entries.items().iter().map(|entry| texts(&entry.items()[1]).remove(1)));
            assert!(
                items.starts_with(&loaded),
                "{} entries of {}: {}",
                loaded.len(),
                items.len(),
                run.printed
            );
            if expires && run.printed.contains("has been loaded with this idempotent id before") {
                assert_eq!(run.code, 2);
                refused_repeats += 1;
                break;
            }
            judge.check(&run, &items[loaded.len()..]);
            if expires {
                std::thread::sleep(Duration::from_millis(1100));
            }
        }
    }
    assert_eq!(refused_repeats, CASES / 2);
    judge.finish();
}
