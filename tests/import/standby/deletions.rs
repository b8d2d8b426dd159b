//! A standby whose source deletes entries from the middle of a stream.

use std::sync::Mutex;

use super::{catch_up, follow};
use crate::import::client::Client;
use crate::import::lockstep::Lockstep;
use crate::import::program::{Import, import};
use crate::import::queues::two_clusters;

#[test]
fn a_deletion_is_copied_although_the_source_keeps_trimming() {
    let (mut source, mut target, _clusters) = two_clusters();
    source.fill("s", 1..=5000);
    drop(follow(&source, &target, ""));
    source.run("XDEL s 2500 4000");
    let producer = Mutex::new(Client::open(source.port));
    let proxy = Lockstep::to(source.port, move |request, execute| {
        if request.iter().any(|word| word == "s") {
            producer.lock().expect("no thread panics").run("XADD s MAXLEN 4998 * n 0");
        }
        execute();
    });
    let mut follower =
        Import::start(&format!("127.0.0.1:{} --to 127.0.0.1:{} --standby", proxy.port, target.port), &[]);
    follower.prints("The copy is complete");
    assert_eq!(target.send("XRANGE s 2000 5000").items().len(), 2999);
}

#[test]
fn finding_a_deleted_entry_reads_little_of_a_long_stream() {
    let (mut source, mut target, _clusters) = two_clusters();
    source.fill("s", 1..=50_000);
    source.run("XDEL s 50000");
    let _follower = follow(&source, &target, "");
    let sent_bytes = |source: &mut Client| -> u64 {
        let info = source.text("INFO stats");
        info.lines()
            .find_map(|line| line.strip_prefix("total_net_output_bytes:")?.parse().ok())
            .expect("a count")
    };
    let whole_stream = sent_bytes(&mut source);
    source.run("XDEL s 25000");
    catch_up(&mut source, &mut target);
    assert_eq!(target.number("XLEN s"), 49_998);
    let search = sent_bytes(&mut source) - whole_stream;
    assert!(search < whole_stream / 10, "{search} of {whole_stream} bytes");
}

#[test]
fn a_deletion_is_copied_although_the_counters_hide_it() {
    let (mut source, target, _clusters) = two_clusters();
    source.fill("s", 1..=3);
    drop(follow(&source, &target, ""));
    source.run("XDEL s 2; XADD s 4 n 4; XSETID s 4 ENTRIESADDED 3");
    drop(follow(&source, &target, ""));
    import(&source, &target, "--check").exits_with(0, &["Equal"]);
}
