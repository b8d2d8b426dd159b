//! Hard limits on the memory and the disk of a node. Both need root.

use std::fs::{self, File};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use rivermark_tests::Cluster;
use rivermark_tests::cluster::{binary, expect_success};
use rustix::process::Signal;

pub const MIB: u64 = 1 << 20;

/// A control group, in which the kernel kills what takes too much memory.
pub struct MemoryLimit(PathBuf);

impl MemoryLimit {
    pub fn new(name: &str, mib: u64) -> Self {
        let (root, file) = if Path::new("/sys/fs/cgroup/memory").exists() {
            let groups = fs::read_to_string("/proc/self/cgroup").expect("Linux");
            let own = groups.lines().find_map(|line| line.split_once(":memory:")).expect("a group").1;
            let below_own = PathBuf::from(format!("/sys/fs/cgroup/memory{own}"));
            // In a container, its own group is mounted as the root.
            (
                if below_own.exists() { below_own } else { "/sys/fs/cgroup/memory".into() },
                "memory.limit_in_bytes",
            )
        } else {
            ("/sys/fs/cgroup".into(), "memory.max")
        };
        let directory = root.join(format!("rivermark-test-{}-{name}", std::process::id()));
        fs::create_dir(&directory).expect("root can create a control group");
        fs::write(directory.join(file), (mib * MIB).to_string()).expect("the group has a limit on memory");
        Self(directory)
    }

    /// Writes a program that runs the binary under this limit.
    pub fn program(&self, path: PathBuf) -> PathBuf {
        let script = format!(
            "#!/bin/sh\necho $$ > '{}/cgroup.procs' && exec '{}' \"$@\"\n",
            self.0.display(),
            binary().display()
        );
        // Another thread may start a process while a file is open for writing here, and that file could then not be run.
        let source = path.with_extension("source");
        fs::write(&source, script).expect("a directory of ours");
        fs::set_permissions(&source, fs::Permissions::from_mode(0o755)).expect("a file of ours");
        run(Command::new("cp").args([&source, &path]));
        path
    }
}

impl Drop for MemoryLimit {
    fn drop(&mut self) {
        let _ = fs::remove_dir(&self.0);
    }
}

/// A file system of its own. Unlike a tmpfs, it takes none of the node's memory.
pub struct Disk(PathBuf);

impl Disk {
    /// Moves a directory to a disk with about this much space.
    pub fn mount(directory: PathBuf, mib: u64) -> Self {
        let [image, moved] = ["image", "moved"].map(|extension| directory.with_extension(extension));
        // With the file system's own tables.
        File::create(&image)
            .and_then(|file| file.set_len((mib + mib / 50 + 2) * MIB))
            .expect("a file of ours");
        run(Command::new("mkfs.ext4")
            .args(["-q", "-m", "0", "-N", "4096", "-O", "^has_journal"])
            .arg(&image));
        fs::rename(&directory, &moved)
            .and_then(|()| fs::create_dir(&directory))
            .expect("a directory of ours");
        run(Command::new("mount").args(["-o", "loop"]).args([&image, &directory]));
        let disk = Self(directory);
        fs::remove_dir(disk.0.join("lost+found")).expect("it is empty");
        run(Command::new("cp").arg("-a").args([&moved.join("."), &disk.0]));
        disk
    }

    pub fn erase(&self) {
        run(Command::new("find").arg(&self.0).args(["-mindepth", "1", "-delete"]));
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("-l").arg(&self.0).status();
    }
}

/// A cluster with one shard, whose nodes have hard limits. The fields are dropped in this order.
pub struct LimitedCluster {
    pub disks: Vec<Disk>,
    pub cluster: Cluster,
    programs: Vec<PathBuf>,
    _limits: Vec<MemoryLimit>,
}

impl LimitedCluster {
    pub fn start(nodes: u16, memory_mib: u64, disk_mib: u64) -> Self {
        let mut cluster = Cluster::start(nodes, 1);
        cluster.kill_all();
        let data = cluster.data();
        let limits: Vec<_> =
            (0..nodes).map(|node| MemoryLimit::new(&cluster.port(node).to_string(), memory_mib)).collect();
        let programs =
            (1..).zip(&limits).map(|(id, limit)| limit.program(data.join(format!("run-{id}")))).collect();
        let disks = (1..=nodes).map(|id| Disk::mount(data.join(format!("node-{id}")), disk_mib)).collect();
        let mut limited = Self { disks, cluster, programs, _limits: limits };
        for node in 0..nodes {
            limited.start_again(node);
        }
        limited.cluster.wait_until_healthy();
        limited
    }

    pub fn start_again(&mut self, node: u16) {
        self.cluster.use_build(&self.programs[usize::from(node)]);
        self.cluster.start_again(node);
    }

    pub fn stop(&mut self, node: u16) {
        self.cluster.signal(node, Signal::TERM);
        self.cluster.wait_for_exit(node);
    }

    /// # Panics
    /// If the node has been killed.
    pub fn peak_mib(&self, node: u16) -> u64 {
        let status =
            fs::read_to_string(format!("/proc/{}/status", self.cluster.pid(node))).unwrap_or_default();
        let peak = status
            .lines()
            .find_map(|line| line.strip_prefix("VmHWM:")?.split_whitespace().next()?.parse::<u64>().ok());
        peak.unwrap_or_else(|| panic!("node {} was killed", node + 1)) / 1024
    }
}

fn run(command: &mut Command) {
    expect_success(&command.output().expect("the program is installed"));
}
