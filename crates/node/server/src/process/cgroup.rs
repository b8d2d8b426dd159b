//! Finds the control groups whose limits apply to this process.

use std::path::{Path, PathBuf};

/// Returns the text of a file, which is empty if it cannot be read.
pub(super) type Read<'a> = &'a dyn Fn(&Path) -> String;

pub(super) fn read_file(path: &Path) -> String {
    std::fs::read_to_string(path).unwrap_or_default()
}

pub(super) struct Hierarchy {
    file_system: &'static str,
    controller: &'static str,
}

impl Hierarchy {
    /// Version 2 has one hierarchy for all controllers, and names none.
    pub const VERSION_2: Self = Self { file_system: "cgroup2", controller: "" };

    pub const fn version_1(controller: &'static str) -> Self {
        Self { file_system: "cgroup", controller }
    }

    /// The control group of this process, and those above it as far as they are visible.
    pub fn directories(&self, read: Read<'_>) -> Vec<PathBuf> {
        let memberships = read(Path::new("/proc/self/cgroup"));
        let Some(own) = memberships.lines().find_map(|line| self.membership(line)) else { return Vec::new() };
        let mut directories = Vec::new();
        for (root, mount_point) in
            read(Path::new("/proc/self/mountinfo")).lines().filter_map(|line| self.mount(line))
        {
            let paths = own.strip_prefix(root).into_iter().flat_map(Path::ancestors);
            directories.extend(paths.map(|path| mount_point.join(path)));
        }
        directories
    }

    /// The path in a line such as `4:memory:/docker/1f`.
    fn membership<'a>(&self, line: &'a str) -> Option<&'a Path> {
        let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
        controllers.split(',').any(|name| name == self.controller).then(|| Path::new(path))
    }

    /// Which control group a line of `mountinfo` mounts, and where.
    fn mount<'a>(&self, line: &'a str) -> Option<(&'a Path, &'a Path)> {
        let (place, kind) = line.split_once(" - ")?;
        let mut words = kind.split([' ', ',']);
        let is_ours = words.next()? == self.file_system
            && (self.controller.is_empty() || words.any(|option| option == self.controller));
        let mut paths = place.split(' ').skip(3).map(Path::new);
        is_ours.then_some((paths.next()?, paths.next()?))
    }
}
