//! Blocking reads.

use std::time::{Duration, Instant};

use crate::process::Server;

#[test]
fn a_blocked_read_gets_entries_added_later() {
    let server = Server::start();
    let mut reader = server.connect();
    let mut writer = server.connect();
    writer.check("XADD s 5-1 old v", "$3 5-1");
    reader.send("XREAD BLOCK 0 STREAMS s t $ $\nPING");
    writer.wait_for_blocked(1);
    writer.check("XADD t 1-1 f v", "$3 1-1");
    reader.expect("*1 *2 $1 t *1 *2 $3 1-1 *2 $1 f $1 v +PONG");
}

#[test]
fn a_wait_ends_at_its_deadline_and_not_before() {
    let server = Server::start();
    let mut client = server.connect();
    let began = Instant::now();
    client.check("XREAD BLOCK 120 STREAMS s $", "*-1");
    assert!(began.elapsed() >= Duration::from_millis(120));
    client.check("XGROUP CREATE s g $ MKSTREAM", "+OK");
    client.check("XREADGROUP GROUP g c BLOCK 30 STREAMS s >", "*-1");
    client.check("XINFO CONSUMERS s g", "*1 *8 $4 name $1 c $7 pending :0 $4 idle");
}

#[test]
fn a_group_wakes_one_reader_per_entry_in_order() {
    let server = Server::start();
    let mut first = server.connect();
    let mut second = server.connect();
    let mut writer = server.connect();
    writer.check("XGROUP CREATE s g $ MKSTREAM", "+OK");
    first.send("XREADGROUP GROUP g one COUNT 1 BLOCK 0 STREAMS s >");
    writer.wait_for_blocked(1);
    second.send("XREADGROUP GROUP g two COUNT 1 BLOCK 0 STREAMS s >");
    writer.wait_for_blocked(2);
    writer.check("XADD s 1-1 f v", "$3 1-1");
    first.expect("*1 *2 $1 s *1 *2 $3 1-1 *2 $1 f $1 v");
    writer.check("XADD s 2-1 f v", "$3 2-1");
    second.expect("*1 *2 $1 s *1 *2 $3 2-1 *2 $1 f $1 v");
}

#[test]
fn a_burst_is_spread_over_all_blocked_readers() {
    let server = Server::start();
    let mut first = server.connect();
    let mut second = server.connect();
    let mut writer = server.connect();
    writer.check("XGROUP CREATE s g $ MKSTREAM", "+OK");
    first.send("XREADGROUP GROUP g one COUNT 100 BLOCK 0 STREAMS s >");
    writer.wait_for_blocked(1);
    second.send("XREADGROUP GROUP g two COUNT 100 BLOCK 0 STREAMS s >");
    writer.wait_for_blocked(2);
    writer.send("XADD s 1-1 f v");
    writer.send("XADD s 2-1 f v");
    first.expect("*1 *2 $1 s *1 *2 $3 1-1 *2 $1 f $1 v");
    second.expect("*1 *2 $1 s *1 *2 $3 2-1 *2 $1 f $1 v");
}

#[test]
fn a_new_reader_does_not_overtake_blocked_readers() {
    let server = Server::start();
    let mut waiting = server.connect();
    let mut writer = server.connect();
    writer.check("XGROUP CREATE s g $ MKSTREAM", "+OK");
    waiting.send("XREADGROUP GROUP g one BLOCK 0 STREAMS s >");
    writer.wait_for_blocked(1);
    writer.send("XADD s 1-1 f v");
    writer.send("XREADGROUP GROUP g two STREAMS s >");
    writer.expect("$3 1-1");
    writer.expect("*-1");
    waiting.expect("*1 *2 $1 s *1 *2 $3 1-1 *2 $1 f $1 v");
}

#[test]
fn a_disconnected_reader_consumes_nothing() {
    let server = Server::start();
    let mut gone = server.connect();
    let mut writer = server.connect();
    writer.check("XGROUP CREATE s g $ MKSTREAM", "+OK");
    gone.send("XREADGROUP GROUP g gone BLOCK 0 STREAMS s >");
    writer.wait_for_blocked(1);
    drop(gone);
    writer.wait_for_blocked(0);
    writer.check("XADD s 1-1 f v", "$3 1-1");
    writer.check("XREADGROUP GROUP g here STREAMS s >", "*1 *2 $1 s *1 *2 $3 1-1 *2 $1 f $1 v");
}

#[test]
fn a_reader_that_disconnects_during_a_retry_consumes_nothing() {
    let server = Server::start();
    let mut other = server.connect();
    other.check("XGROUP CREATE s g $ MKSTREAM", "+OK");
    for _ in 0..30 {
        let mut gone = server.connect();
        gone.send("XREADGROUP GROUP g gone BLOCK 0 STREAMS s >");
        other.wait_for_blocked(1);
        // This lets the blocked reader go first, so its command runs again.
        other.send("XREADGROUP GROUP g here STREAMS s >");
        drop(gone);
        other.expect("*-1");
        other.wait_for_blocked(0);
    }
    other.check("XADD s 1-1 f v", "$3 1-1");
    other.check("XREADGROUP GROUP g here STREAMS s >", "*1 *2 $1 s *1 *2 $3 1-1 *2 $1 f $1 v");
}

#[test]
fn other_clients_can_unblock_a_reader() {
    let server = Server::start();
    let mut reader = server.connect();
    let mut other = server.connect();
    let id = reader.id();
    other.check(&format!("CLIENT UNBLOCK {id}"), ":0");
    reader.send("XREAD BLOCK 0 STREAMS s $");
    other.wait_for_blocked(1);
    other.check(&format!("CLIENT UNBLOCK {id}"), ":1");
    reader.expect("*-1");
    reader.send("XREAD BLOCK 0 STREAMS s $");
    other.wait_for_blocked(1);
    other.check(&format!("CLIENT UNBLOCK {id} ERROR"), ":1");
    reader.expect_raw("-UNBLOCKED client unblocked via CLIENT UNBLOCK\r\n");

    other.check("XGROUP CREATE s g $ MKSTREAM", "+OK");
    reader.send("XREADGROUP GROUP g c BLOCK 0 STREAMS s >");
    other.wait_for_blocked(1);
    other.check("DEL s", ":1");
    reader.expect_raw("-NOGROUP No such key 's' or consumer group 'g' in XREADGROUP with GROUP option\r\n");
}
