//! The programs and libraries that tests and measurements need beyond Rust. Only `cargo xtask setup` installs them. The other
//! commands look for them here, and say what is missing.

use std::fs;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Result, ensure};

use crate::timeout::succeeds_within;
use crate::workspace::{root, target_directory};

const CHECK_TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Tool {
    /// As `cargo xtask setup` takes it. What is not Debian's goes into a directory of this name.
    pub name: &'static str,
    pub source: Source,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    /// The package of the tool's name, unless the shell command succeeds.
    Debian { check: &'static str },
    /// Packages of conda-forge. The first contains the program.
    Conda { packages: &'static [&'static str], program: &'static str },
    /// A virtual environment with the packages in a file of the repository.
    Python { requirements: &'static str },
    /// The packages in a file of the repository, which the pip of [`PYTHON`] puts into the directory with these arguments.
    Pip { requirements: &'static str, arguments: &'static str },
    /// `npm ci` for a lock file of the repository.
    Npm { lock_file: &'static str },
    /// The jars that a Maven project of the repository depends on.
    Maven { pom: &'static str },
}

const fn debian(name: &'static str, check: &'static str) -> Tool {
    Tool { name, source: Source::Debian { check } }
}

const fn conda(name: &'static str, packages: &'static [&'static str], program: &'static str) -> Tool {
    Tool { name, source: Source::Conda { packages, program } }
}

const fn python(name: &'static str, requirements: &'static str) -> Tool {
    Tool { name, source: Source::Python { requirements } }
}

const fn pip(name: &'static str, requirements: &'static str, arguments: &'static str) -> Tool {
    Tool { name, source: Source::Pip { requirements, arguments } }
}

pub const REDIS: Tool = debian("redis-server", "redis-server --version");
pub const REDIS_CLI: Tool = debian("redis-tools", "redis-cli --version && redis-benchmark --version");
pub const STRACE: Tool = debian("strace", "strace --version");
pub const VALGRIND: Tool = debian("valgrind", "valgrind --version");
pub const E2FSPROGS: Tool = debian("e2fsprogs", "mkfs.ext4 -V");
pub const IPROUTE: Tool = debian("iproute2", "ip -V && tc -Version");
pub const OPENSSL: Tool = debian("openssl", "openssl version");
pub const PROMETHEUS: Tool = debian("prometheus", "prometheus --version");
pub const PROMTOOL: Tool = debian("promtool", "promtool --version");
pub const CHROMIUM: Tool = debian("chromium-driver", "chromium --version && chromedriver --version");
const VENV: Tool = debian("python3-venv", "python3 -c 'import ensurepip'");
/// For the tests of clients, and of the programs in docs/examples and docs/operating/deployment.md.
pub const CLIENTS: [Tool; 11] = [
    debian("procps", "pkill --version"),
    debian("prometheus-redis-exporter", "prometheus-redis-exporter --version"),
    // Debian's Node modules find each other only through this path.
    debian("node-redis", "NODE_PATH=/usr/share/nodejs node -e \"require('redis')\""),
    debian("golang-go", "go version"),
    debian("golang-github-gomodule-redigo-dev", "test -d /usr/share/gocode/src/github.com/gomodule/redigo"),
    debian("php-cli", "php --version"),
    debian("php-redis", "php --ri redis"),
    debian("php-symfony-redis-messenger", "test -d /usr/share/php/Symfony/Component/Messenger/Bridge/Redis"),
    debian("haproxy", "haproxy -v"),
    debian("nginx", "nginx -v"),
    debian("libnginx-mod-stream", "test -f /usr/lib/nginx/modules/ngx_stream_module.so"),
];
/// What the image in which the Debian package is tested has beside the essential packages. It is made from this machine's.
pub const DEBIAN_IMAGE: [Tool; 3] =
    [debian("adduser", "dpkg --status adduser"), debian("systemd", "dpkg --status systemd"), REDIS_CLI];
pub const NEWEST_REDIS: Tool = conda("newest-redis", &["redis-server"], "redis-server");
pub const VALKEY: Tool = conda("valkey", &["valkey-server"], "valkey-server");
pub const SEAWEEDFS: Tool = conda("seaweedfs", &["seaweedfs"], "weed");
pub const HELM: Tool = conda("helm", &["kubernetes-helm"], "helm");
/// With the linter and the client libraries.
pub const PYTHON: Tool = python("python", "tests/clients/requirements.txt");
pub const PYTHON_CONSOLE: Tool = python("python-console", "tests/console/requirements.txt");
pub const PYTHON_KUBERNETES: Tool = python("python-kubernetes", "tests/kubernetes/requirements.txt");
/// A directory of their own keeps their pytest plugins away from our own tests.
pub const SUITE_PACKAGES: Tool =
    pip("suites/packages", "tests/clients/suites/requirements.txt", "install --target");
pub const SUITE_SOURCES: Tool = pip(
    "suites/sources",
    "tests/clients/suites/sources.txt",
    "download --no-binary :all: --no-build-isolation --dest",
);
pub const IOREDIS: Tool =
    Tool { name: "ioredis", source: Source::Npm { lock_file: "tests/clients/ioredis/package-lock.json" } };
pub const JEDIS: Tool = Tool { name: "jedis", source: Source::Maven { pom: "docs/examples/java/pom.xml" } };

pub const MORE_SUITE_SOURCES: Tool = pip(
    "suites/more-sources",
    "tests/clients/suites/more-sources.txt",
    "download --no-binary coredis --dest",
);
pub const NFTABLES: Tool = debian("nftables", "nft --version");
pub const PERF: Tool = debian("linux-perf", "perf --version");
pub const PYTHON_BENCH: Tool = python("python-bench", "crates/tools/bench/requirements.txt");
pub const CARGO_DENY: Tool = conda("cargo-deny", &["cargo-deny"], "cargo-deny");
const KUBERNETES_PACKAGES: [&str; 6] = [
    "kubernetes-server=1.34",
    "kubernetes-node=1.34",
    "kubernetes-client=1.34",
    "etcd",
    "coredns",
    "cni-plugins",
];
/// For the cluster on which the chart is tested.
pub const KUBERNETES: [Tool; 5] = [
    conda("kubernetes", &KUBERNETES_PACKAGES, "kubelet"),
    debian("containerd", "containerd --version && ctr --version"),
    debian("runc", "runc --version"),
    debian("iptables", "iptables --version"),
    debian("zstd", "zstd --version"),
];

/// What `cargo xtask test` needs, each after the tools that install it.
pub fn for_tests() -> Vec<Tool> {
    let debian = [REDIS, STRACE, VALGRIND, E2FSPROGS, IPROUTE, OPENSSL, PROMETHEUS, PROMTOOL, CHROMIUM, VENV];
    let conda = [NEWEST_REDIS, VALKEY, SEAWEEDFS, HELM];
    let others = [PYTHON, PYTHON_CONSOLE, PYTHON_KUBERNETES, SUITE_PACKAGES, SUITE_SOURCES, IOREDIS, JEDIS];
    [&debian[..], &CLIENTS, &DEBIAN_IMAGE, &conda, &others].concat()
}

/// What only long searches, measurements, releases and the test on Kubernetes need.
pub fn others() -> Vec<Tool> {
    [&[MORE_SUITE_SOURCES, NFTABLES, PERF, PYTHON_BENCH, CARGO_DENY][..], &KUBERNETES].concat()
}

/// The parent of the directories of all tools.
pub fn directory() -> PathBuf {
    target_directory().join("tools")
}

impl Tool {
    pub fn directory(self) -> PathBuf {
        directory().join(self.name)
    }

    /// The tool's program, or its directory if it has none.
    pub fn path(self) -> PathBuf {
        match self.source {
            Source::Debian { .. } => self.name.into(),
            Source::Conda { program, .. } => self.directory().join("bin").join(program),
            Source::Python { .. } => self.directory().join("bin/python"),
            Source::Pip { .. } | Source::Npm { .. } | Source::Maven { .. } => self.directory(),
        }
    }

    /// Like [`path`](Self::path).
    ///
    /// # Errors
    /// If it is not installed.
    pub fn find(self) -> Result<PathBuf> {
        require(&[self]).map(|()| self.path())
    }

    /// The file with its pinned versions, and the copy of it that is made once they are installed.
    pub fn lock_files(self) -> Option<(PathBuf, PathBuf)> {
        let (Source::Python { requirements: file }
        | Source::Pip { requirements: file, .. }
        | Source::Npm { lock_file: file }
        | Source::Maven { pom: file }) = self.source
        else {
            return None;
        };
        Some((root().join(file), self.directory().join("installed.txt")))
    }

    pub fn is_installed(self) -> bool {
        if let Source::Debian { check } = self.source {
            return succeeds("sh", &["-c", &format!("PATH=$PATH:/usr/sbin; {check}")]);
        }
        let is_current = |(wanted, installed)| fs::read(installed).ok() == fs::read(wanted).ok();
        self.path().exists() && self.lock_files().is_none_or(is_current)
    }
}

/// # Errors
/// If one of the tools is not installed. The error has the command that installs them.
pub fn require(tools: &[Tool]) -> Result<()> {
    let missing: Vec<&str> = tools.iter().filter(|tool| !tool.is_installed()).map(|tool| tool.name).collect();
    ensure!(
        missing.is_empty(),
        "missing or outdated: {}. To install: cargo xtask setup {}",
        missing.join(", "),
        missing.join(" ")
    );
    Ok(())
}

/// Whether a program exists and succeeds with these arguments.
pub fn succeeds(program: &str, arguments: &[&str]) -> bool {
    let mut command = Command::new(program);
    succeeds_within(command.args(arguments).stdout(Stdio::null()).stderr(Stdio::null()), CHECK_TIMEOUT)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_tools_are_named_with_the_command_that_installs_them() {
        let tools = [debian("present", "true"), debian("absent", "false"), conda("nowhere", &["x"], "x")];
        require(&tools[..1]).expect("it is there");
        assert_eq!(
            require(&tools).expect_err("two are missing").to_string(),
            "missing or outdated: absent, nowhere. To install: cargo xtask setup absent nowhere"
        );
    }
}
