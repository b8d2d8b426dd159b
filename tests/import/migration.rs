//! A complete migration from a hosted service that disables CONFIG: under load, over a link that drops twice.
//!
//! `IMPORT_ENTRIES` (default 20,000) sets the size. There is a group for every 2,000 entries, with 100 pending entries
//! each, and ten groups share a stream. With `--nocapture`, the test prints its timings.

use std::time::Instant;

use rivermark_tests::{Cluster, RedisServer, environment_number};

use crate::import::client::Client;
use crate::import::following::Load;
use crate::import::link::Link;
use crate::import::program::{Import, import};

const ENTRIES_PER_STREAM: u64 = 20_000;
/// The size of an entry in the reply to XRANGE.
const ENTRY_BYTES: u64 = 136;

/// The server does this itself, which is many times quicker than sending the commands.
fn fill(old: &mut Client, key: &str) {
    let script = "
        for id = 1, ARGV[1] do
            redis.call('XADD', KEYS[1], id .. '-0', 'n', string.format('n%099d', id))
        end
        for group = 0, 9 do
            redis.call('XGROUP', 'CREATE', KEYS[1], group, 0)
            for read = 1, 100 do
                redis.call('XREADGROUP', 'GROUP', group, read % 4, 'COUNT', 1, 'STREAMS', KEYS[1], '>')
            end
        end";
    let reply = old.connection.command(&["EVAL", script, "1", key, &ENTRIES_PER_STREAM.to_string()]);
    assert!(reply.as_ref().is_ok_and(|reply| !reply.is_error()), "{reply:?}");
}

/// Adds an entry, delivers one and acknowledges an older one, so that the number of pending entries stays constant.
fn work(client: &mut Client, step: u64, streams: u64) {
    let key = step % streams;
    let group = step / streams % 10;
    let oldest = step / streams / 10 + 1;
    client.run(&format!(
        "XADD s{key} * n {step:0100}; XREADGROUP GROUP {group} 0 COUNT 1 STREAMS s{key} >; XACK s{key} {group} {oldest}-0"
    ));
}

#[test]
fn the_same_command_resumes_after_the_link_drops() {
    let streams = environment_number("IMPORT_ENTRIES", ENTRIES_PER_STREAM).div_ceil(ENTRIES_PER_STREAM);
    let keys: Vec<String> = (0..streams).map(|number| format!("s{number}")).collect();
    let disabled = ["CONFIG", "PSYNC", "SYNC", "DUMP"].map(|command| ["--rename-command", command, ""]);
    let server = RedisServer::start(disabled.as_flattened());
    let mut old = Client::open(server.port());
    for key in keys.iter() {
        fill(&mut old, key);
    }
    let cluster = Cluster::start(3, 3);
    let mut new = Client::open(cluster.port(0));
    let link = Link::to(old.port);
    let line = format!("redis://127.0.0.1:{} --to 127.0.0.1:{} --follow --retry-for 0", link.port, new.port);
    let load = Load::start(old.port, move |client, step| work(client, step - 1, streams));

    let entries = streams * ENTRIES_PER_STREAM;
    let start = Instant::now();
    let mut copied = 0;
    for _ in 0..2 {
        link.allow((entries * ENTRY_BYTES / 3) as i64);
        Import::start(&line, &[]).exits_with(2, &["cannot reach the source", "Run the same command again"]);
        let before = copied;
        copied = keys.iter().map(|key| new.number(&format!("XLEN {key}")) as u64).sum();
        assert!(before < copied && copied < entries, "{before}, then {copied} of {entries}");
        println!("the link dropped at {}%", copied * 100 / entries);
    }
    link.allow(i64::MAX);
    let mut running = Import::start(&line, &[]);
    running.prints("Copied");
    let copying = start.elapsed();
    running.prints("press Enter");
    let last_write = load.stop();
    running.press_enter();
    running.exits_with(0, &["Resuming", "Equal"]);
    new.run("XADD first * f v");
    let pause = last_write.elapsed();

    import(&old, &new, "--check=full").exits_with(0, &["Equal"]);
    old.assert_copied(&mut new, "s0");
    let rate = entries as f64 / copying.as_secs_f64();
    println!(
        "{entries} entries and their groups in {copying:.1?}, including both interruptions: {rate:.0} entries/s"
    );
    println!("from the last write at the source to the first at the target: {pause:.1?}");
}
