//! How much memory this process can get before the kernel throttles or ends it: the machine and every control group above
//! the process each set a limit.

use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use super::cgroup::{Hierarchy, Read, read_file};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RealMemory {
    pub limit_bytes: u64,
    /// The memory not used by this process or by others under the same limit. The page cache and the cache of ZFS count as
    /// available, because the kernel drops them first.
    pub available_bytes: u64,
}

/// The names that differ between the two versions of control groups.
struct Version {
    hierarchy: Hierarchy,
    /// The lowest counts. Above `memory.high` the kernel throttles the process, which without swap all but stops it.
    limit_files: &'static [&'static str],
    usage_file: &'static str,
    cache_lines: [&'static str; 2],
}

const VERSIONS: [Version; 2] = [
    Version {
        hierarchy: Hierarchy::version_1("memory"),
        limit_files: &["memory.limit_in_bytes"],
        usage_file: "memory.usage_in_bytes",
        cache_lines: ["total_inactive_file", "total_active_file"],
    },
    Version {
        hierarchy: Hierarchy::VERSION_2,
        limit_files: &["memory.max", "memory.high"],
        usage_file: "memory.current",
        cache_lines: ["inactive_file", "active_file"],
    },
];

struct ControlGroup {
    directory: PathBuf,
    version: &'static Version,
}

/// Reads a few small files of the kernel. `None` if they are not there.
pub fn real_memory() -> Option<RealMemory> {
    static GROUPS: LazyLock<Vec<ControlGroup>> = LazyLock::new(|| control_groups(&read_file));
    measure(&GROUPS, &read_file)
}

fn measure(groups: &[ControlGroup], read: Read<'_>) -> Option<RealMemory> {
    let machine = read(Path::new("/proc/meminfo"));
    let total = number_after(&machine, "MemTotal:")? * 1024;
    let available_bytes = (number_after(&machine, "MemAvailable:")? * 1024 + zfs_cache(read)).min(total);
    let mut least = RealMemory { limit_bytes: total, available_bytes };
    for ControlGroup { directory, version } in groups {
        let number = |file| read(&directory.join(file)).trim().parse::<u64>().ok();
        // Without a limit, version 1 shows a huge number and version 2 the word `max`.
        let lowest = version.limit_files.iter().copied().filter_map(number).min();
        let Some(limit) = lowest.filter(|limit| *limit < total) else { continue };
        let details = read(&directory.join("memory.stat"));
        let cached = version.cache_lines.iter().filter_map(|name| number_after(&details, name)).sum();
        let used = number(version.usage_file).unwrap_or(0).saturating_sub(cached);
        least.limit_bytes = least.limit_bytes.min(limit);
        least.available_bytes = least.available_bytes.min(limit.saturating_sub(used));
    }
    Some(least)
}

/// How far the cache of ZFS can shrink. Linux leaves it out of `MemAvailable`, and charges it to no control group.
fn zfs_cache(read: Read<'_>) -> u64 {
    let statistics = read(Path::new("/proc/spl/kstat/zfs/arcstats"));
    // A line has a name, a type and a value.
    let value = |name: &str| {
        let line = statistics.lines().find(|line| line.split_whitespace().next() == Some(name))?;
        line.split_whitespace().nth(2)?.parse::<u64>().ok()
    };
    value("size").zip(value("c_min")).map_or(0, |(size, least)| size.saturating_sub(least))
}

fn control_groups(read: Read<'_>) -> Vec<ControlGroup> {
    let groups_of = |version: &'static Version| {
        let directories = version.hierarchy.directories(read).into_iter();
        directories.map(move |directory| ControlGroup { directory, version })
    };
    VERSIONS.iter().flat_map(groups_of).collect()
}

/// The number in the line whose first word is `name`.
pub(super) fn number_after(text: &str, name: &str) -> Option<u64> {
    text.lines().find_map(|line| {
        let mut words = line.split_whitespace();
        if words.next()? == name { words.next()?.parse().ok() } else { None }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const MACHINE: (&str, &str) = ("/proc/meminfo", "MemTotal:   1000 kB\nMemAvailable:    500 kB\n");

    fn measured(files: &[(&str, &str)]) -> Option<(u64, u64)> {
        let read = |path: &Path| {
            let file = files.iter().find(|(name, _)| Path::new(name) == path);
            file.map_or("", |(_, text)| text).to_owned()
        };
        measure(&control_groups(&read), &read).map(|memory| (memory.limit_bytes, memory.available_bytes))
    }

    #[test]
    fn without_control_groups_the_machine_is_the_limit() {
        assert_eq!(measured(&[MACHINE]), Some((1_024_000, 512_000)));
        assert_eq!(measured(&[]), None);
    }

    #[test]
    fn the_cache_of_zfs_is_available_down_to_its_minimum_but_not_beyond_a_containers_limit() {
        let cache = |size: u64| {
            format!(
                "9 1 0x01 4 192 1 2\nname type data\nc_min    4 100000\nl2_size  4 7\nsize     4 {size}\n"
            )
        };
        const FILE: &str = "/proc/spl/kstat/zfs/arcstats";
        for (size, available) in [(400_000, 812_000), (50_000, 512_000), (900_000, 1_024_000)] {
            assert_eq!(measured(&[MACHINE, (FILE, &cache(size))]), Some((1_024_000, available)), "{size}");
        }
        let in_container = measured(&[
            MACHINE,
            (FILE, &cache(400_000)),
            ("/proc/self/cgroup", "0::/node\n"),
            ("/proc/self/mountinfo", "30 23 0:26 / /cg rw - cgroup2 cgroup2 rw\n"),
            ("/cg/node/memory.max", "10000"),
            ("/cg/node/memory.current", "1000"),
        ]);
        assert_eq!(in_container, Some((10_000, 9_000)));
    }

    #[test]
    fn a_container_of_version_1_sees_its_own_group_at_the_mount_point() {
        let with_limit = |limit| {
            measured(&[
                MACHINE,
                ("/proc/self/cgroup", "5:cpu,cpuacct:/\n4:memory:/docker/1f\n0::/\n"),
                ("/proc/self/mountinfo", "40 36 0:36 /docker/1f /cg/memory ro - cgroup cgroup rw,memory\n"),
                ("/cg/memory/memory.limit_in_bytes", limit),
                ("/cg/memory/memory.usage_in_bytes", "9000\n"),
                (
                    "/cg/memory/memory.stat",
                    "active_file 1\ntotal_inactive_file 2000\ntotal_active_file 500\n",
                ),
            ])
        };
        assert_eq!(with_limit("10000\n"), Some((10_000, 3_500)));
        assert_eq!(with_limit("9223372036854771712\n"), Some((1_024_000, 512_000)));
    }

    #[test]
    fn in_version_2_a_full_parent_leaves_less_than_the_own_limit() {
        let files = [
            MACHINE,
            ("/proc/self/cgroup", "0::/pods/pod/node\n"),
            ("/proc/self/mountinfo", "30 23 0:26 / /cg rw shared:4 - cgroup2 cgroup2 rw,nsdelegate\n"),
            ("/cg/pods/pod/node/memory.max", "10000\n"),
            ("/cg/pods/pod/node/memory.current", "1000\n"),
            ("/cg/pods/pod/memory.max", "max\n"),
            ("/cg/pods/memory.max", "50000\n"),
            ("/cg/pods/memory.current", "49000\n"),
            ("/cg/pods/memory.stat", "inactive_file 300\nactive_file 200\n"),
        ];
        assert_eq!(measured(&files), Some((10_000, 1_500)));
    }

    #[test]
    fn in_version_2_the_throttling_threshold_is_a_limit() {
        for (max, high, parent_high, expected) in [
            ("max", "8000", "max", (8_000, 7_000)),
            ("10000", "8000", "max", (8_000, 7_000)),
            ("6000", "8000", "max", (6_000, 5_000)),
            ("10000", "max", "9000", (9_000, 4_000)),
            ("max", "500", "max", (500, 0)),
            ("max", "max", "max", (1_024_000, 512_000)),
        ] {
            let files = [
                MACHINE,
                ("/proc/self/cgroup", "0::/slice/node\n"),
                ("/proc/self/mountinfo", "30 23 0:26 / /cg rw - cgroup2 cgroup2 rw\n"),
                ("/cg/slice/node/memory.max", max),
                ("/cg/slice/node/memory.high", high),
                ("/cg/slice/node/memory.current", "1000"),
                ("/cg/slice/memory.high", parent_high),
                ("/cg/slice/memory.current", "5000"),
            ];
            assert_eq!(measured(&files), Some(expected), "{max} {high} {parent_high}");
        }
    }
}
