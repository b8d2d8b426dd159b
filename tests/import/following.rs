//! `--follow` keeps up with every kind of change, until the switch.

use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rivermark_tests::{Cluster, RedisServer};

use crate::import::client::{Client, both_sides, wait_until};
use crate::import::link::Link;
use crate::import::program::{Import, import};

/// Simulates applications at the source: a step every millisecond until it is stopped or dropped.
pub struct Load {
    running: Sender<()>,
    thread: JoinHandle<Instant>,
}

impl Load {
    pub fn start(port: u16, mut step: impl FnMut(&mut Client, u64) + Send + 'static) -> Self {
        let (running, stopped) = channel();
        let mut client = Client::open(port);
        let thread = std::thread::spawn(move || {
            for number in 1..1_000_000 {
                step(&mut client, number);
                if stopped.recv_timeout(Duration::from_millis(1)) != Err(RecvTimeoutError::Timeout) {
                    break;
                }
            }
            Instant::now()
        });
        Self { running, thread }
    }

    /// Returns the time of the last write.
    pub fn stop(self) -> Instant {
        drop(self.running);
        self.thread.join().expect("the load ran without errors")
    }
}

#[test]
fn changes_arrive_while_following_and_claims_at_the_switch() {
    let (mut old, mut new, _servers) = both_sides();
    old.fill("s", 1..=600);
    old.run("XADD again 1-0 first life; XADD lower 9-0 f v; XADD gone 1-0 f v; EXPIRE s 9999");
    old.run("XGROUP CREATE s g 0; XGROUP CREATE s doomed 0");
    let mut running = import(&old, &new, "--follow");
    running.prints("behind: stop producers and consumers, then press Enter");
    for (key, change) in [
        ("s", "XADD s 601-0 f v; XTRIM s MAXLEN 591; XDEL s 300-0 590-0; PERSIST s"),
        ("s", "XREADGROUP GROUP g a COUNT 5 STREAMS s >; XREADGROUP GROUP g b COUNT 5 STREAMS s >"),
        ("s", "XREADGROUP GROUP g c COUNT 1 STREAMS s >; XACK s g 11-0; XGROUP DELCONSUMER s g b"),
        ("s", "XGROUP SETID s g 0; XGROUP DESTROY s doomed"),
        ("again", "MULTI; DEL again; XADD again 1-0 second life; XADD again 2-0 f v; EXEC"),
        ("lower", "MULTI; DEL lower; XADD lower 1-0 f v; EXEC"),
        ("renamed", "RENAME gone renamed"),
    ] {
        old.run(change);
        wait_until(change, || old.difference(&mut new, key).is_none());
    }
    old.run("XCLAIM s g c 0 12-0");
    running.press_enter();
    running.exits_with(0, &["Equal: 4 streams", "Start producers and consumers"]);
    old.assert_copied(&mut new, "s again lower renamed");
    assert_eq!([new.number("EXISTS gone"), new.number("TTL s")], [0, -1]);
}

#[test]
fn a_running_producer_is_reported_and_awaited() {
    let (mut old, mut new, _servers) = both_sides();
    old.run("XADD calm 1-0 f v; XADD busy 1-0 f v");
    let load = Load::start(old.port, |client, _| client.run("XADD busy * f v"));
    // The rate makes the check last long enough for the producer to write during it.
    old.fill("calm", 2..=100);
    import(&old, &new, "--rate 300kB").exits_with(2, &[r#"still changing ("busy")"#, "--follow"]);
    let mut running = import(&old, &new, "--follow");
    running.press_enter();
    running.prints(r#"The source is still changing: "busy"."#);
    load.stop();
    running.press_enter();
    running.exits_with(0, &["Equal"]);
    old.assert_copied(&mut new, "calm busy");
}

/// A random command for one of six streams. Many of these commands fail, which is intended.
fn random_command(random: &mut StdRng, step: u64) -> String {
    let key = random.random_range(0..6);
    let group = random.random_range(0..2);
    let consumer = random.random_range(0..3);
    let ids = [(); 8].map(|()| format!("{}-0", step.saturating_sub(random.random_range(0..200)))).join(" ");
    match random.random_range(0..200) {
        0 => format!("DEL {key}"),
        1 => format!("XGROUP DESTROY {key} {group}"),
        2..4 => format!("XGROUP DELCONSUMER {key} {group} {consumer}"),
        4..6 => format!("XGROUP SETID {key} {group} {}-0", step / 2),
        6..10 => format!("XTRIM {key} MAXLEN {}", random.random_range(0..50)),
        10..25 => format!("XGROUP CREATE {key} {group} 0 MKSTREAM"),
        25..40 => format!("XDEL {key} {ids}"),
        40..60 => format!("XACK {key} {group} {ids}"),
        60..75 => format!("XCLAIM {key} {group} {consumer} 0 {ids} JUSTID"),
        75..100 => format!("XREADGROUP GROUP {group} {consumer} COUNT 9 STREAMS {key} >"),
        _ => format!("XADD {key} {step}-0 step {step}"),
    }
}

#[test]
fn the_target_is_resharded_during_the_copy_and_while_following() {
    let server = RedisServer::start(&[]);
    let cluster = Cluster::start(3, 2);
    let mut old = Client::open(server.port());
    let mut new = Client::open(cluster.port(0));
    let keys: Vec<String> = (0..12).map(|number| format!("s{number}")).collect();
    for key in &keys {
        old.fill(key, 1..=300);
        old.run(&format!("XGROUP CREATE {key} g 0; XREADGROUP GROUP g c COUNT 50 STREAMS {key} >"));
    }
    let load = Load::start(old.port, |client, step| {
        if step % 10 == 0 {
            client.run(&format!("XADD s{} * f v", step / 10 % 12));
        }
    });
    let reshard = |shards| assert!(cluster.operate(&["reshard", shards]).status.success());
    let mut running = import(&old, &new, "--follow --rate 100kB");
    reshard("5");
    running.prints("press Enter");
    reshard("1");
    load.stop();
    running.press_enter();
    running.exits_with(0, &["Equal: 12 streams"]);
    old.assert_copied(&mut new, &keys.join(" "));
}

#[test]
fn random_changes_survive_a_broken_link_and_a_dead_node() {
    let server = RedisServer::start(&[]);
    let cluster = Cluster::start(3, 3);
    let mut old = Client::open(server.port());
    let mut new = Client::open(cluster.port(0));
    new.run("CONFIG SET cluster-redirects yes");
    old.run("XADD steady 1-0 f v");
    let link = Link::to(old.port);
    let mut running =
        Import::start(&format!("127.0.0.1:{} --to 127.0.0.1:{} --follow", link.port, new.port), &[]);
    running.prints("press Enter");
    let mut random = StdRng::seed_from_u64(1);
    let load =
        Load::start(old.port, move |client, step| drop(client.send(&random_command(&mut random, step))));
    for breaks in 1..=2 {
        // A break is only reported after progress, and the backlog of the last one may exceed the next allowance.
        link.allow(i64::MAX);
        old.run("XADD steady * f v");
        let length = old.send("XLEN steady");
        wait_until("progress", || {
            (0..3).any(|node| Client::open(cluster.port(node)).send("XLEN steady") == length)
        });
        link.allow(40_000);
        wait_until("a retry", || {
            running.printed().matches("Retrying: cannot reach the source").count() >= breaks
        });
    }
    cluster.kill(2);
    link.allow(i64::MAX);
    load.stop();
    running.press_enter();
    running.exits_with(0, &["Equal"]);

    new.run("CONFIG SET cluster-redirects no");
    wait_until("no redirects", || (0..6).all(|key| !new.send(&format!("XLEN {key}")).is_error()));
    for (key, group) in (0..6).flat_map(|key| [(key, 0), (key, 1)]) {
        // Pending entries whose data is deleted need not be copied.
        for row in old.send(&format!("XPENDING {key} {group} - + 100000")).items() {
            let id = row.items()[0].text().expect("an id");
            if old.send(&format!("XRANGE {key} {id} {id}")).items().is_empty() {
                old.run(&format!("XACK {key} {group} {id}"));
                new.run(&format!("XACK {key} {group} {id}"));
            }
        }
    }
    assert_eq!((0..6).find_map(|key| old.difference(&mut new, &key.to_string())), None);
}
