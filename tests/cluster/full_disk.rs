//! Disks that fill up: nothing acknowledged is lost, and nodes recover by themselves once space is freed.

use std::fs::{self, File};
use std::io::Write;
use std::path::PathBuf;
use std::process::Command;

use rivermark_tests::{Cluster, Connection, Reply};
use rustix::process::Signal;

/// Enough for the log and its spare segments, and for the free space below which `doctor` warns.
const DISK_MIB: u64 = 1024;
const PADDING_BYTES: usize = 1 << 20;
/// More than a node's recycled log segments can hold.
const WRITES_MAX: u64 = 600;

/// A node's data directory, on its own disk.
struct SmallDisk {
    directory: PathBuf,
}

impl SmallDisk {
    /// Moves a stopped node's data to its own disk. The error says why this machine cannot do that.
    fn mount(directory: PathBuf) -> Result<Self, String> {
        let moved = directory.with_extension("moved");
        fs::rename(&directory, &moved).expect("the directory is ours");
        fs::create_dir(&directory).expect("the directory is ours");
        let size = format!("size={DISK_MIB}m");
        let mounted =
            Command::new("mount").args(["-t", "tmpfs", "-o", &size, "tmpfs"]).arg(&directory).output();
        let result = match mounted {
            Ok(output) if output.status.success() => Ok(()),
            Ok(output) => Err(String::from_utf8_lossy(&output.stderr).into_owned()),
            Err(error) => Err(error.to_string()),
        };
        let disk = result.map(|()| Self { directory: directory.clone() });
        let copied = Command::new("cp").arg("-a").arg(moved.join(".")).arg(&directory).status();
        assert!(copied.expect("cp runs").success(), "the data fits");
        disk
    }

    fn fill(&self) {
        let mut filler = File::create(self.directory.join("filler")).expect("the disk is ours");
        let block = vec![1; 64 << 10];
        while filler.write_all(&block).is_ok() {}
    }

    fn free_space(&self) {
        fs::remove_file(self.directory.join("filler")).expect("it was filled");
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("-l").arg(&self.directory).status();
    }
}

/// Writes one small entry that stays, and much data that is trimmed again but fills the logs. Returns the
/// refusal, if there is one.
fn write(connection: &mut Connection, number: u64) -> Result<(), String> {
    let padding = "x".repeat(PADDING_BYTES);
    let id = format!("{}-0", number + 1);
    for command in [
        ["XADD", "kept", &id, "n", &number.to_string()].as_slice(),
        ["XADD", "padding", "MAXLEN", "3", "*", "p", &padding].as_slice(),
    ] {
        if let Reply::Error(text) = connection.command(command).expect("an answer") {
            return Err(text);
        }
    }
    Ok(())
}

fn is_serving(cluster: &Cluster, node: u16) -> bool {
    Connection::open(cluster.port(node))
        .and_then(|mut c| c.command(&["PING"]))
        .is_ok_and(|reply| !reply.is_error())
}

#[test]
#[ignore = "mounts file systems and fills them: run by hand, as root"]
fn full_disks_lose_no_acknowledged_write_and_nodes_recover() {
    let mut cluster = Cluster::start(3, 1);
    let mut disks = Vec::new();
    for node in [1, 2] {
        cluster.signal(node, Signal::TERM);
        cluster.wait_for_exit(node);
        match SmallDisk::mount(cluster.data().join(format!("node-{}", node + 1))) {
            Ok(disk) => disks.push(disk),
            Err(why) => panic!("cannot mount a file system (this test needs root): {why}"),
        }
        cluster.restart(node);
        cluster.wait_until_healthy();
    }
    let mut connection = cluster.connect(0);
    let mut written = 0;

    // One full disk: that node stops, and clients of the others notice nothing.
    disks[1].fill();
    while is_serving(&cluster, 2) {
        write(&mut connection, written).expect("two nodes are enough");
        written += 1;
        assert!(written < WRITES_MAX, "the full disk goes unnoticed");
    }
    for _ in 0..5 {
        write(&mut connection, written).expect("two nodes are enough");
        written += 1;
    }

    // Two full disks: the shard refuses writes, and what it acknowledged before still holds.
    disks[0].fill();
    let refusal = loop {
        if let Err(refusal) = write(&mut connection, written) {
            break refusal;
        }
        written += 1;
        assert!(written < 2 * WRITES_MAX, "two full disks go unnoticed");
    };
    println!("{written} writes, then: {refusal}");

    disks.iter().for_each(SmallDisk::free_space);
    cluster.wait_until("both nodes are back", |cluster| is_serving(cluster, 1) && is_serving(cluster, 2));
    cluster.wait_until_healthy();
    let kept = cluster.connect(2).command(&["XRANGE", "kept", "-", "+"]).expect("an answer");
    let numbers: Vec<String> =
        kept.items().iter().filter_map(|entry| entry.items()[1].items()[1].text()).collect();
    // The outcome of the last write may be unknown.
    let expected: Vec<String> = (0..numbers.len() as u64).map(|number| number.to_string()).collect();
    assert_eq!(numbers, expected);
    assert!(
        (written..=written + 1).contains(&(numbers.len() as u64)),
        "{written} written, {} found",
        numbers.len()
    );
    write(&mut connection, numbers.len() as u64).expect("it takes writes again");
    cluster.kill_all();
}
