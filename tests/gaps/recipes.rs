//! The manual's commands for moving in, for nightly backups and for undoing a mistake exit with 0 on a good day, as printed.

use std::process::Command;

use regex::Regex;
use rivermark_tests::cluster::binary;
use rivermark_tests::{Cluster, Flavor, RedisServer, Reply};

use super::contents::{contents, differences};
use crate::backup::archiver::Archiver;
use crate::backup::operator::{Operator, ends};
use crate::import::client::Client;

const MIGRATION: &str = include_str!("../../docs/getting-started/migration.md");
const BACKUPS: &str = include_str!("../../docs/operating/backups.md");
const TIMER: &str = include_str!("../../deploy/systemd/rivermark-backup.service");
const DATA: &str = "XGROUP CREATE orders billing 0 MKSTREAM; XADD orders * n 1; XADD orders * n 2; XADD orders * n 3; \
    XREADGROUP GROUP billing ann COUNT 1 STREAMS orders >; LPUSH celery a b; SET lock me EX 9999; HSET session user ann; SADD tags x; \
    ZADD schedule 1 a";

/// The commands that begin like this, in blocks and in the text, up to the next heading of this level.
fn commands(page: &str, heading: &str, start: &str) -> Vec<String> {
    let (_, rest) = page.split_once(heading).expect("the page has the heading");
    let section = rest.split("\n## ").next().expect("it has a first part").replace("\\\n", "");
    let command = Regex::new(&format!("(?m)(?:^|`)({start}[^`#\n]*)")).expect("a pattern");
    let found = Vec::from_iter(command.captures_iter(&section).map(|found| found[1].to_owned()));
    assert!(!found.is_empty(), "{heading} has no command {start}");
    found
}

/// Runs a command in a shell, after replacing what only an example has. It presses Enter.
#[track_caller]
fn paste(
    operator: &Operator,
    cluster: &Cluster,
    command: &str,
    replacements: &[(&str, &str)],
    code: i32,
) -> String {
    let line =
        replacements.iter().fold(command.to_owned(), |line, (example, real)| line.replace(example, real));
    let mut shell = Command::new("bash");
    shell.args(["-c", &format!("rivermark() {{ \"$0\" \"$@\"; }}; echo | {line}")]).arg(binary());
    shell.env("RIVERMARK_ADDRESS", format!("127.0.0.1:{}", cluster.http_port(0)));
    ends(shell.current_dir(operator.path("")), code, "")
}

#[test]
fn moving_in_and_back() {
    let redis = RedisServer::start_flavor(Flavor::Newest, &[]);
    let cluster = Cluster::start(1, 1);
    let operator = Operator::new();
    let (mut old, mut new) = (Client::open(redis.port()), Client::open(cluster.port(0)));
    old.run(&format!("{DATA}; SAVE"));
    let [source, target] = [old.port, new.port].map(|port| format!("127.0.0.1:{port}"));
    let dump = redis.directory().join("dump.rdb").display().to_string();
    let names =
        [("old:6379", &*source), ("new:6379", &target), ("127.0.0.1:7000", &target), ("dump.rdb", &dump)];
    for heading in ["# Migrating from Redis", "## RDB files", "## Job queues", "## Switching over"] {
        new.run("FLUSHALL");
        for command in commands(MIGRATION, heading, "rivermark import [^`]") {
            paste(&operator, &cluster, &command, &names, 0);
        }
        assert_eq!(new.number("LLEN celery"), 2, "{heading}");
    }
    new.run("XADD orders * n 4; LPUSH celery c");
    paste(&operator, &cluster, &commands(MIGRATION, "## Rolling back", "rivermark import ")[0], &names, 0);
    assert_eq!(differences(&contents(&mut new), &contents(&mut old)), [""; 0]);
}

#[test]
fn the_users_for_an_import_have_every_permission_that_it_needs() {
    let redis = RedisServer::start_flavor(Flavor::Newest, &[]);
    let cluster = Cluster::start(1, 2);
    let operator = Operator::new();
    let (mut old, mut new) = (Client::open(redis.port()), Client::open(cluster.port(0)));
    let definition = |user| MIGRATION.lines().find(|line| line.starts_with(user)).expect("the manual has it");
    let (_, rest) = MIGRATION.split_once("the writer also needs `").expect("the manual has it");
    old.run(definition("ACL SETUSER reader"));
    new.run(&format!(
        "{} {}",
        definition("ACL SETUSER writer"),
        rest.split('`').next().expect("a first part")
    ));
    old.run(&format!("{DATA}; HEXPIRE session 9999 FIELDS 1 user; XCFGSET orders IDMP-DURATION 9; SELECT 1; SET other 1; SELECT 0"));
    // Large collections are updated member by member.
    let add =
        |n| [format!("SADD s {n}"), format!("HSET h {n} 1"), format!("ZADD z 1 {n}"), format!("RPUSH l {n}")];
    let large = |first: u32| (first..first + 1500).flat_map(add);
    old.run_all(large(0));
    let line = format!(
        "rivermark import redis://reader:PASSWORD@127.0.0.1:{} --to redis://writer:PASSWORD@127.0.0.1:{} --values --replace --prune",
        old.port, new.port
    );
    for round in 1..=2 {
        let code =
            format!("#!lua name=shop\nredis.register_function('round', function() return {round} end)");
        assert!(
            !old.connection.command(&["FUNCTION", "LOAD", "REPLACE", &code]).expect("a reply").is_error()
        );
        paste(&operator, &cluster, &line, &[], 0);
        assert_eq!((contents(&mut new), new.number("FCALL round 0")), (contents(&mut old), round));
        old.run("DEL tags s h z l; XTRIM orders MAXLEN 2; XADD orders * n 4; EXPIRE orders 9999");
        old.run_all(large(100));
    }
    assert_eq!([old.send("ACL LOG").items(), new.send("ACL LOG").items()], [[], []]);
}

#[test]
fn nightly_backups_keep_the_last_one_of_a_cluster_that_is_gone() {
    let (lost, cluster) = (Cluster::start(1, 1), Cluster::start(1, 1));
    let operator = Operator::new();
    Client::open(lost.port(0)).run(DATA);
    std::fs::create_dir(operator.path("my backups")).expect("it is writable");
    let path = |day: u32| operator.path(&format!("my backups/rivermark-2026-01-0{day}T031700Z.backup"));
    for (day, of, flags) in
        [(1, &lost, ""), (2, &lost, ""), (3, &lost, ""), (4, &cluster, ""), (5, &lost, " --partial")]
    {
        if !flags.is_empty() {
            Client::open(lost.port(0)).run("FLUSHALL; XSTANDBY FOLLOW 7 0 east:6379 id * v1");
        }
        operator.succeeds(of, &format!("backup file{flags}"), "");
        std::fs::rename(operator.path("file"), path(day)).expect("it is there");
    }
    // The lost cluster's last backup is partial, and the one before it is damaged.
    let mut damaged = std::fs::read(path(3)).expect("it is there");
    damaged[60] ^= 1;
    std::fs::write(path(3), damaged).expect("it is writable");
    let of_timer =
        TIMER.lines().find_map(|line| line.strip_prefix("ExecStart=/usr/bin/")).expect("the unit has it");
    let of_page = commands(BACKUPS, "### Nightly backups", "rivermark backup --into-directory").remove(0);
    for command in [of_timer, &of_page] {
        let names = [("DIR", "'my backups'"), ("/var/lib/rivermark-backups", "'my backups'")];
        let printed = paste(&operator, &cluster, command, &names, 0);
        assert!(printed.contains("kept 'my backups/rivermark-2026-01-02T031700Z.backup'"), "{printed}");
        assert_eq!([1, 2, 3, 4, 5].map(|day| path(day).exists()), [false, true, false, false, true]);
        // The name of a backup has whole seconds.
        std::thread::sleep(std::time::Duration::from_secs(1));
    }
}

#[test]
fn undoing_a_mistake_while_producers_and_workers_go_on() {
    let cluster = Cluster::start(1, 1);
    let operator = Operator::new();
    let mut client = Client::open(cluster.port(0));
    let recipes = commands(BACKUPS, "## Undoing a mistake", "rivermark restore ");
    for (number, mistake) in ["FLUSHALL", "DEL orders", "XTRIM orders MAXLEN 0"].into_iter().enumerate() {
        client.run(&format!("FLUSHALL; {DATA}"));
        let archive = format!("archive-{number}");
        let archiver =
            Archiver::start(operator.command(&cluster, &format!("backup --follow {archive} --every 100ms")));
        operator.succeeds(&cluster, "backup sunday.backup --replace", "");
        operator.succeeds(&cluster, "backup --since sunday.backup monday.backup --replace", "");
        let time = archiver.catch_up(&cluster).to_string();
        client.run(mistake);
        client.send("XGROUP CREATE orders billing 0 MKSTREAM");
        client
            .run("XADD orders * n new; XREADGROUP GROUP billing bob NOACK STREAMS orders >; LPUSH celery c");
        let names = [("s3://backups/prod", &*archive), ("2027-01-02T09:41Z", &time)];
        archiver.catch_up(&cluster);
        let printed = paste(&operator, &cluster, &recipes[number], &names, 0);
        assert!(printed.contains("workers held 1 job"), "{printed}");
        let read = client.send("XREADGROUP GROUP billing bob STREAMS orders >");
        let entries = read.items()[0].items()[1].items().iter();
        let jobs = Vec::from_iter(entries.filter_map(|entry| entry.items()[1].items()[1].text()));
        assert_eq!(
            (jobs, client.send("LLEN celery")),
            (vec!["2".to_owned(), "3".to_owned()], Reply::Integer(3)),
            "{mistake}"
        );
        drop(archiver);
        operator.succeeds(&cluster, "backup --forget-archive", "");
    }
}
