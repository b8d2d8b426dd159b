//! How much CPU time this process may use. The standard library rounds a container's quota to whole cores, which would
//! show a node that is throttled at half a core as half idle.

use std::path::PathBuf;
use std::sync::LazyLock;
use std::thread::available_parallelism;

use super::cgroup::{Hierarchy, Read, read_file};

/// The files that hold the quota and then its period, both in microseconds.
const QUOTA_FILES: [(Hierarchy, &[&str]); 2] = [
    (Hierarchy::version_1("cpu"), &["cpu.cfs_quota_us", "cpu.cfs_period_us"]),
    (Hierarchy::VERSION_2, &["cpu.max"]),
];

/// The limit in thousandths of a core, as it was when it was first asked for.
pub fn millicores() -> Option<u64> {
    static LIMIT: LazyLock<Option<u64>> =
        LazyLock::new(|| Some(limit(available_parallelism().ok()?.get() as u64, &read_file)));
    *LIMIT
}

/// `cores` is the number of usable cores, or the quota rounded down if that is less.
fn limit(cores: u64, read: Read<'_>) -> u64 {
    let quota = |directory: PathBuf, files: &[&str]| {
        let text = files.iter().map(|file| read(&directory.join(file))).collect::<Vec<_>>().join(" ");
        // Without a quota, version 1 shows -1 and version 2 the word `max`.
        let mut numbers = text.split_whitespace().map(|word| word.parse::<u64>().ok());
        numbers.next()??.saturating_mul(1000).checked_div(numbers.next()??)
    };
    let quotas = QUOTA_FILES.iter().flat_map(|(hierarchy, files)| {
        hierarchy.directories(read).into_iter().filter_map(|directory| quota(directory, files))
    });
    quotas.min().filter(|quota| quota / 1000 <= cores).unwrap_or(cores * 1000)
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    fn limit_with(cores: u64, files: &[(&str, &str)]) -> u64 {
        let read = |path: &Path| {
            files.iter().find(|(name, _)| Path::new(name) == path).map_or("", |(_, text)| text).to_owned()
        };
        limit(cores, &read)
    }

    #[test]
    fn the_lowest_quota_counts_unless_there_are_fewer_cores() {
        for (cores, own, parent, expected) in [
            (8, "max 100000", "max 100000", 8000),
            (1, "50000 100000", "max 100000", 500),
            (1, "400000 100000", "150000 100000", 1500),
            (2, "400000 100000", "max 100000", 2000),
        ] {
            let files = [
                ("/proc/self/cgroup", "0::/pod/node\n"),
                ("/proc/self/mountinfo", "30 23 0:26 / /cg rw - cgroup2 cgroup2 rw\n"),
                ("/cg/pod/node/cpu.max", own),
                ("/cg/pod/cpu.max", parent),
            ];
            assert_eq!(limit_with(cores, &files), expected, "{own} {parent}");
        }
    }

    #[test]
    fn version_1_has_the_period_in_another_file() {
        for (quota, expected) in [("25000\n", 250), ("-1\n", 1000)] {
            let files = [
                ("/proc/self/cgroup", "5:cpu,cpuacct:/docker/1f\n"),
                ("/proc/self/mountinfo", "40 36 0:36 /docker/1f /cg/cpu ro - cgroup cgroup rw,cpu,cpuacct\n"),
                ("/cg/cpu/cpu.cfs_quota_us", quota),
                ("/cg/cpu/cpu.cfs_period_us", "100000\n"),
            ];
            assert_eq!(limit_with(1, &files), expected, "{quota}");
        }
    }
}
