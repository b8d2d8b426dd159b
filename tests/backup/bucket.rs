//! Backups in a bucket. The cases share one server and one cluster, which take longer to start than the cases to run.

use std::fs;
use std::process::{Command, Stdio};

use rivermark_tests::Cluster;
use rivermark_tests::cluster::binary;
use rivermark_tests::ports::free_ports;
use rustix::process::{Pid, Signal, kill_process};

use crate::backup::archiver::Archiver;
use crate::backup::contents::{EVERYTHING, add_noise};
use crate::backup::operator::{Operator, ends, send};
use crate::backup::seaweedfs::{SECRET, SeaweedFs};

struct Setup {
    store: SeaweedFs,
    cluster: Cluster,
    operator: Operator,
}

impl Setup {
    /// The command inherits no profile, proxy or role, so it contacts nothing but the test's servers.
    fn command(&self, line: &str) -> Command {
        let mut command = Command::new(binary());
        command.current_dir(self.operator.path("")).stdout(Stdio::piped()).stderr(Stdio::piped());
        command
            .args(line.split(' '))
            .args(["--address", &format!("127.0.0.1:{}", self.cluster.http_port(0))]);
        command.env_clear().env("AWS_ENDPOINT_URL", format!("http://127.0.0.1:{}", self.store.port)).envs([
            ("AWS_ACCESS_KEY_ID", "admin"),
            ("AWS_SECRET_ACCESS_KEY", SECRET),
            ("AWS_EC2_METADATA_DISABLED", "true"),
            // Nothing may be copied to a temporary file.
            ("TMPDIR", "/nonexistent"),
        ]);
        command
    }

    #[track_caller]
    fn ends(&self, line: &str, code: i32, expected: &str) {
        ends(&mut self.command(line), code, expected);
    }
}

#[test]
fn backups_go_to_seaweedfs_and_back() {
    let mut setup =
        Setup { store: SeaweedFs::spawn(), cluster: Cluster::start(1, 2), operator: Operator::new() };
    send(&setup.cluster, EVERYTHING);
    // More than one part.
    add_noise(&setup.cluster, "large", 10, 1 << 20);
    setup.store.create_bucket("backups");
    // These store no data, which SeaweedFS delays during its first 15 seconds.
    errors_name_their_cure(&setup);
    signals_abort_the_upload(&setup);
    a_chain_is_written_verified_and_restored(&setup);
    damage_is_found(&setup);
    nightly_backups_replace_old_ones(&setup);
    an_archive_outlasts_a_store_that_hangs(&setup);
    an_object_is_kept_even_if_it_cannot_be_read(&setup);
    setup.cluster.kill_all();
    setup.ends("backup s3://backups/failed", 1, "");
    assert!(!setup.store.has_upload("backups"));
    let directory = setup.cluster.data().join("node-1");
    setup.ends(&format!("backup --folder {} s3://backups/rescued", directory.display()), 0, "7 streams");
    setup.ends("backup --verify s3://backups/rescued", 0, "OK: 7 streams");
}

fn an_archive_outlasts_a_store_that_hangs(setup: &Setup) {
    let Setup { store, cluster, .. } = setup;
    setup.ends("backup --follow s3://missing/prod", 1, "the bucket does not exist");
    let unused = "/backups/prod/00000001-00000000-0000000000000001.part";
    store.request("PUT", unused, b"left by an attempt that has failed");
    let follow = || Archiver::start(setup.command("backup --follow s3://backups/prod/ --every 500ms"));
    let archiver = follow();
    archiver.catch_up(cluster);
    store.signal(Signal::STOP);
    send(cluster, "SET during-outage 1");
    cluster
        .wait_until("the archive ages", |cluster| cluster.metric(0, "rivermark_archive_age_seconds") > 5.0);
    store.signal(Signal::CONT);
    archiver.catch_up(cluster);
    archiver.stop();
    send(cluster, "DEL during-outage");
    setup.ends("backup --list s3://backups/prod", 0, "points from");
    let with_temporary_files = |line| {
        let mut command = setup.command(line);
        command.env_remove("TMPDIR");
        command
    };
    ends(&mut with_temporary_files("backup --verify s3://backups/prod"), 0, "OK: 1 value and");
    setup.ends("restore --archive s3://backups/prod --merge", 1, "set TMPDIR");
    ends(
        &mut with_temporary_files("restore --archive s3://backups/prod --match during-* --merge"),
        0,
        "restored 1 value",
    );
    send(cluster, "DEL during-outage");
    let archiver = follow();
    archiver.catch_up(cluster);
    cluster.wait_until("the unused file is deleted", |_| store.try_request("GET", unused, &[]).is_none());
    archiver.stop();
    setup.ends("backup --forget-archive", 0, "");
}

fn a_chain_is_written_verified_and_restored(setup: &Setup) {
    let unusual = "s3://backups/größe 1/100%25+?#";
    setup.ends("backup s3://backups/full", 0, "to s3://backups/full");
    setup.ends("backup s3://backups/full", 1, "add --replace");
    setup.ends("backup --replace s3://backups/full", 0, "6 streams");
    send(&setup.cluster, "XADD later 1-1 f v");
    setup.ends("backup --since s3://backups/full local", 0, "7 streams");
    send(&setup.cluster, "XADD orders 6-1 item rice");
    ends(setup.command("backup --since local").arg(unusual), 0, "7 streams");
    setup.store.request("GET", "/backups/gr%C3%B6%C3%9Fe%201/100%2525%2B%3F%23", &[]);
    setup.ends("backup --since local --replace s3://backups/full", 1, "needs another name");
    ends(setup.command("backup --verify local s3://backups/full").arg(unusual), 0, "OK: 7 streams");
    let contents =
        || ["DUMP orders", "DUMP later", "XRANGE large - +"].map(|line| send(&setup.cluster, line));
    let before = contents();
    send(&setup.cluster, "FLUSHALL");
    ends(setup.command("restore local").arg(unusual), 1, "specify that file too");
    ends(setup.command("restore local s3://backups/full").arg(unusual), 0, "restored 7 streams");
    assert!(contents() == before);
}

fn damage_is_found(setup: &Setup) {
    let object = setup.store.request("GET", "/backups/full", &[]);
    fs::write(setup.operator.path("downloaded"), &object).expect("writable");
    setup.ends("backup --verify downloaded", 0, "OK: 6 streams");
    let mut damaged = object.clone();
    damaged[9_000_000] ^= 1;
    for (bytes, expected) in [
        (&damaged[..], "s3://backups/bad is damaged at byte"),
        (&object[..100_000], "s3://backups/bad is truncated after 100000 bytes"),
        (&[], "s3://backups/bad is truncated after 0 bytes"),
    ] {
        setup.store.request("PUT", "/backups/bad", bytes);
        setup.ends("restore s3://backups/bad", 1, expected);
    }
    setup.ends("backup s3://backups/bad", 1, "add --replace");
}

fn errors_name_their_cure(setup: &Setup) {
    setup.ends("restore s3://backups/missing", 1, "the object does not exist");
    setup.ends("restore s3://missing/full", 1, "the bucket does not exist");
    setup.ends("backup s3://missing/full", 1, "the bucket does not exist");
    let closed = format!("http://127.0.0.1:{}", free_ports::<1>()[0]);
    let without_tls = format!("https://127.0.0.1:{}", setup.store.port);
    let no_keys = [("AWS_ACCESS_KEY_ID", ""), ("AWS_SECRET_ACCESS_KEY", "")];
    let role = [("AWS_EC2_METADATA_SERVICE_ENDPOINT", &*closed), ("AWS_EC2_METADATA_DISABLED", "")];
    for (variables, expected) in [
        (&no_keys[..], "found no credentials"),
        (&[no_keys, role].concat(), "Asking for a role failed: 127.0.0.1"),
        (&[("AWS_ACCESS_KEY_ID", "unknown")], "Check AWS_ACCESS_KEY_ID"),
        (&[("AWS_SECRET_ACCESS_KEY", &*format!("{SECRET}-not"))], "Check AWS_SECRET_ACCESS_KEY"),
        (&[("AWS_ENDPOINT_URL_S3", &*closed)], "Connection refused"),
        (&[("AWS_ENDPOINT_URL_S3", &*without_tls)], "write http://"),
    ] {
        let mut command = setup.command("backup s3://backups/new");
        let printed = ends(command.env("AWS_MAX_ATTEMPTS", "2").envs(variables.iter().copied()), 1, expected);
        assert!(!printed.contains(SECRET), "{printed}");
    }
}

/// Such credentials cannot check first, so this shows that the completion is conditional.
fn an_object_is_kept_even_if_it_cannot_be_read(setup: &Setup) {
    setup.store.request("PUT", "/backups/taken", b"other");
    let as_writer = |line: &str, code, expected| {
        ends(setup.command(line).env("AWS_ACCESS_KEY_ID", "writer"), code, expected);
    };
    as_writer("backup s3://backups/taken", 1, "add --replace");
    assert_eq!(setup.store.request("GET", "/backups/taken", &[]), b"other");
    assert!(!setup.store.has_upload("backups"));
    as_writer("backup s3://backups/free", 0, "7 streams");
    as_writer("restore s3://backups/free", 1, "access is denied");
}

fn signals_abort_the_upload(setup: &Setup) {
    for (signal, code) in [(Signal::INT, 130), (Signal::TERM, 143)] {
        let child =
            setup.command("backup --mib-per-second 1 s3://backups/interrupted").spawn().expect("it starts");
        setup.cluster.wait_until("the upload has begun", |_| setup.store.has_upload("backups"));
        kill_process(Pid::from_child(&child), signal).expect("it runs");
        let output = child.wait_with_output().expect("it ends");
        assert_eq!(output.status.code(), Some(code), "{output:?}");
        assert!(!setup.store.has_upload("backups"));
        assert_eq!(setup.store.try_request("GET", "/backups/interrupted", &[]), None);
    }
}

fn nightly_backups_replace_old_ones(setup: &Setup) {
    let [old, other] =
        ["rivermark-2001-01-01T000000Z.backup", "kept.backup"].map(|name| format!("/backups/nightly/{name}"));
    for path in [&old, &other] {
        setup.store.request("PUT", path, b"x");
    }
    setup.ends(
        "backup --into-directory s3://backups/nightly --keep-days 14",
        0,
        &format!("deleted s3:/{old}"),
    );
    let listed = setup.store.request("GET", "/backups?prefix=nightly/", &[]);
    let listed = String::from_utf8_lossy(&listed);
    assert_eq!(listed.matches("<Key>nightly/rivermark-2").count(), 1, "{listed}");
    assert!(listed.contains("kept.backup") && !listed.contains("2001-01-01"), "{listed}");
}
