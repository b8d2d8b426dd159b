//! Damaged history files are repaired from any intact copy. Without one, only the damaged entries are refused.

use std::fs;
use std::process::Command;

use rivermark_tests::cluster::binary;
use rivermark_tests::{Cluster, Reply};

use super::stream::{Stream, lost_in, ok, save};
use super::{MIB, NODES, start};
use rivermark_tests::keys::run;

/// For each node, an entry in a frame of its own.
const FLIPPED: [u64; 3] = [1500, 1900, 2300];
/// The first node loses the file with this entry.
const REMOVED: u64 = 2900;
/// Damaged on every node.
const LOST: u64 = 500;

#[test]
fn damaged_history_is_repaired_from_peers_or_named() {
    let mut cluster = start(MIB);
    let mut stream = Stream::new("rotting");
    let mut other = Stream::new("other");
    stream.add(&cluster, 3000);
    other.add(&cluster, 100);
    ok(&mut cluster.connect(1), &format!("XGROUP CREATE {} late 0", stream.key));
    for command in [
        "XGROUP CREATE rotting owner 0",
        "XGROUP SETPOLICY rotting owner ACKWAIT 1d DEADLETTER dead",
        &format!("XNACK rotting owner FAIL IDS 2 1 {LOST} FORCE DELAY 1d"),
    ] {
        ok(&mut cluster.connect(1), command);
    }
    repair_different_frames(&mut cluster, &stream);

    stop(&mut cluster);
    for node in 0..NODES {
        flip(&cluster, node, &stream, LOST);
    }
    let backup = back_up_directories(&cluster);
    cluster.restart_all();
    let (first, last) = assert_only_a_range_is_refused(&cluster, &mut stream);
    assert!(backup.contains(stream.key) && names_an_entry_near(&backup, LOST), "{backup}");
    other.add(&cluster, 10);
    other.deliver(&cluster, "workers");
    cluster.wait_until("the status names the entries", |cluster| {
        let status = cluster.status(0).to_string();
        ["history-damaged", stream.key].iter().all(|text| status.contains(text))
            && names_an_entry_near(&status, first)
    });
    wait_for_suspension(&cluster, &stream, true);
    assert_a_group_is_refused_after_a_restart(&mut cluster, &stream);

    stream.trim_before(&cluster, last + 200);
    stream.verify(&cluster, 1);
    cluster.wait_until("the finding is gone", |cluster| {
        !cluster.status(0).to_string().contains("history-damaged")
    });
    wait_for_suspension(&cluster, &stream, false);
    cluster.wait_until("the intact job is a dead letter, and the damaged one is lost", |cluster| {
        let mut connection = cluster.connect(1);
        ok(&mut connection, "XLEN dead") == Reply::Integer(1)
            && ok(&mut connection, "XPENDING rotting owner - + 9") == Reply::Array(Vec::new())
    });
    cluster.wait_until_healthy();
}

/// An alarm of a policy that needed the damaged entries would stop the shard.
fn wait_for_suspension(cluster: &Cluster, stream: &Stream, is_suspended: bool) {
    cluster.wait_until("the stream's policies are suspended or resumed", |cluster| {
        let info = ok(&mut cluster.connect(1), &format!("XINFO POLICY {}", stream.key));
        matches!(info, Reply::Array(info) if info.last() == Some(&Reply::Integer(is_suspended.into())))
    });
}

/// Kills all nodes once their entries are in files, so that a restart does not need the damaged ones.
pub(super) fn stop(cluster: &mut Cluster) {
    cluster.assert_replicas_agree();
    for node in 0..NODES {
        save(cluster, node);
    }
    cluster.kill_all();
}

/// Flips a bit in every copy of an entry that a node has.
pub(super) fn flip(cluster: &Cluster, node: u16, stream: &Stream, number: u64) {
    assert!(stream.find(cluster, node, number).is_some(), "node {node} has no file with entry {number}");
    while let Some((path, at)) = stream.find(cluster, node, number) {
        let mut bytes = fs::read(&path).expect("a file of the node");
        bytes[at + 100] ^= 4;
        fs::write(&path, bytes).expect("a file of the node");
    }
}

fn repair_different_frames(cluster: &mut Cluster, stream: &Stream) {
    stop(cluster);
    for (node, number) in (0..NODES).zip(FLIPPED) {
        flip(cluster, node, stream, number);
        cluster.configure(node, |config| drop(config.insert("scrub-interval-seconds".to_owned(), 1.into())));
    }
    fs::remove_file(stream.find(cluster, 0, REMOVED).expect("a file with the entry").0).expect("it is ours");
    cluster.restart_all();
    stream.verify(cluster, 0);
    // The followers have read nothing yet, so their scrubs have to find the damage.
    for (node, number) in (0..NODES).zip(FLIPPED).chain([(0, REMOVED)]) {
        cluster
            .wait_until("the entry is intact again", |cluster| stream.find(cluster, node, number).is_some());
    }
    let all = |name: &str| -> Vec<f64> { (0..NODES).map(|node| cluster.metric(node, name)).collect() };
    let wait_for_scrubs = || {
        let before = all("rivermark_scrubs_total");
        cluster.wait_until("every node has finished a scrub", |_| {
            all("rivermark_scrubs_total").iter().zip(&before).all(|(now, before)| now > before)
        });
    };
    wait_for_scrubs();
    let found = all("rivermark_damage_found_total");
    assert!(found.iter().all(|count| *count > 0.0), "{found:?}");
    wait_for_scrubs();
    stream.deliver(cluster, "all");
    cluster.assert_replicas_agree();
    assert_eq!(all("rivermark_damage_found_total"), found, "damage was left");
    assert_eq!(all("rivermark_replicas_rebuilt_total"), [0.0; 3]);
}

/// Returns what `backup --partial` prints. Without the flag, it must fail.
fn back_up_directories(cluster: &Cluster) -> String {
    let back_up = |flags: &[&str]| {
        let mut command = Command::new(binary());
        command.current_dir(cluster.data()).args(["backup", "rescued.backup"]).args(flags);
        let output = command.output().expect("the binary runs");
        (
            output.status.success(),
            String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned(),
        )
    };
    let directories = ["--folder", "node-1", "--folder", "node-2", "--folder", "node-3"];
    let (is_saved, printed) = back_up(&directories);
    assert!(!is_saved && printed.contains("--partial"), "{printed}");
    let (is_saved, printed) = back_up(&[&directories[..], &["--partial"]].concat());
    assert!(is_saved, "{printed}");
    let (is_intact, verdict) = back_up(&["--verify", "--partial"]);
    assert!(is_intact, "{verdict}");
    printed
}

/// Whether a text has an id that may be in the same frame as this entry.
fn names_an_entry_near(text: &str, number: u64) -> bool {
    (number - 40..=number + 40).any(|near| text.contains(&format!(" {near}-0")))
}

/// Returns the first and the last entry that the error names.
fn assert_only_a_range_is_refused(cluster: &Cluster, stream: &mut Stream) -> (u64, u64) {
    let mut connection = cluster.connect(1);
    let key = stream.key;
    let reply = format!("{:?}", run(&mut connection, &format!("XRANGE {key} {LOST} {LOST}")));
    let pattern = r"^-ERR entries (\d+)-0 to (\d+)-0 are damaged on every replica: restore or trim them";
    let found = regex::Regex::new(pattern).expect("a pattern").captures(&reply).expect(&reply);
    let [first, last] = [1, 2].map(|group| found[group].parse::<u64>().expect("a number"));
    assert!((first..=last).contains(&LOST) && last - first < 40, "{reply}");
    stream.add(cluster, 10);
    // A frame holds about 32 of these entries.
    let before = LOST - 40;
    let after = LOST + 40;
    stream.assert_entries(
        &ok(&mut connection, &format!("XRANGE {key} - {before}")),
        stream.live.range(..=before),
    );
    stream
        .assert_entries(&ok(&mut connection, &format!("XRANGE {key} {after} +")), stream.live.range(after..));
    assert_eq!(ok(&mut connection, &format!("XLEN {key}")), Reply::Integer(stream.live.len() as i64));
    (first, last)
}

/// If the nodes forgot the damage, the read would be committed and stop the shard.
fn assert_a_group_is_refused_after_a_restart(cluster: &mut Cluster, stream: &Stream) {
    for node in 0..NODES {
        let (file, _) = stream.find(cluster, node, FLIPPED[0]).expect("an intact entry");
        cluster.wait_until("the loss is recorded", |_| file.with_file_name("damaged").exists());
    }
    cluster.kill_all();
    cluster.restart_all();
    let reply = run(&mut cluster.connect(1), &format!("XREADGROUP GROUP late c STREAMS {} >", stream.key));
    assert!(format!("{reply:?}").contains("are damaged on every replica"), "{reply:?}");
}

#[test]
fn a_trim_that_is_the_first_to_meet_damaged_jobs_loses_only_those() {
    let mut cluster = start(MIB);
    let removals =
        [("a", "XTRIM a MINID 1000"), ("b", "XADD b MAXLEN ~ 10 * f v"), ("c", "XCFGSET c RETAIN-BYTES 1")];
    let streams = removals.map(|(key, _)| {
        let mut stream = Stream::new(key);
        let mut connection = cluster.connect(0);
        stream.add(&cluster, 1200);
        ok(&mut connection, &format!("XGROUP CREATE {key} g $"));
        ok(&mut connection, &format!("XGROUP SETPOLICY {key} g ACKWAIT 1d DEADLETTER dead"));
        ok(&mut connection, &format!("XNACK {key} g FAIL IDS 2 200 {LOST} FORCE DELAY 1d"));
        stream
    });
    stop(&mut cluster);
    for stream in streams.iter() {
        for node in 0..NODES {
            flip(&cluster, node, stream, LOST);
        }
    }
    cluster.restart_all();
    let mut connection = cluster.connect(0);
    for (_, removal) in removals.iter() {
        drop(ok(&mut connection, removal));
    }
    // Retention rests while a stream has damaged entries.
    wait_for_suspension(&cluster, &streams[2], true);
    ok(&mut connection, "XTRIM c MINID 1000");
    cluster.wait_until("the intact jobs are dead letters", |_| {
        ok(&mut connection, "XLEN dead") == Reply::Integer(3)
    });
    for (key, _) in removals {
        assert_eq!(
            lost_in(&ok(&mut connection, &format!("XINFO POLICY {key} g ACCOUNT"))),
            Some(Reply::Integer(1))
        );
    }
    cluster.wait_until_healthy();
}
