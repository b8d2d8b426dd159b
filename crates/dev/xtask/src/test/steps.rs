//! The steps that need other programs than ours. Those are installed here, while ours are still being built.

use std::path::{Path, PathBuf};
use std::process::Command;

use super::TestArguments;
use crate::compile::{BuildOutput, run_tests};
use crate::fuzz::in_memory;
use crate::linters::python;
use crate::measure::instructions;
use crate::plan::{Plan, Step};
use crate::prerequisites::{
    add_newest_servers, add_seaweedfs, allow_open_files, ensure_debian_package, ensure_debian_program,
    ensure_python, leave_out, npm_is_reachable, succeeds,
};
use crate::workspace::{Profile, built, target_directory};
use crate::{image, kubernetes, releases, suites};

/// Named apart from any image that the user may have built.
const TEST_IMAGE: &str = "rivermark-test";
/// How many tests of one program run at the same time, in the programs with the most tests.
const TESTS_AT_ONCE: &str = "2";
/// For the programs of docs/examples and docs/load-balancers.md: each of Debian's packages, with a test of whether it is there.
/// Without one, its tests skip themselves.
const FOR_THE_MANUAL: [(&str, &str); 6] = [
    ("golang-go", "go version"),
    ("golang-github-gomodule-redigo-dev", "test -d /usr/share/gocode/src/github.com/gomodule/redigo"),
    ("default-jdk-headless", "javac -version"),
    ("haproxy", "PATH=$PATH:/usr/sbin haproxy -v"),
    ("nginx", "PATH=$PATH:/usr/sbin nginx -v"),
    ("libnginx-mod-stream", "test -f /usr/lib/nginx/modules/ngx_stream_module.so"),
];

/// Tests that start clusters of real processes.
pub struct BlackBox {
    pub step: &'static str,
    /// The name of the test target in `tests/`.
    pub target: &'static str,
    needs_redis: bool,
}

pub const BLACK_BOX: &[BlackBox] = &[
    BlackBox { step: "cluster", target: "cluster", needs_redis: false },
    BlackBox { step: "scripts", target: "scripts", needs_redis: true },
    BlackBox { step: "differential", target: "compat", needs_redis: true },
    BlackBox { step: "import", target: "import", needs_redis: true },
    BlackBox { step: "backup", target: "backup", needs_redis: false },
    BlackBox { step: "protocol", target: "protocol", needs_redis: false },
    BlackBox { step: "clients redis-rs", target: "redis-rs", needs_redis: false },
];

/// Steps whose prerequisites are installed. The longest come first.
pub struct Prepared {
    clusters: Vec<Step>,
    containers: Vec<Step>,
}

pub fn prepare(arguments: &TestArguments, root: &Path, plan: &Plan) -> Prepared {
    let mut clusters = black_box(arguments, plan);
    let mut others = clients(arguments, root, plan);
    if arguments.wants("browser") {
        others.extend(browser(root).map_err(|reason| plan.skip("browser", reason)));
    }
    if arguments.wants("helm") {
        match kubernetes::rendering_tests(&binary()) {
            Ok(command) => others.push(Step { name: "helm".to_owned(), command }),
            Err(reason) => plan.skip("helm", reason),
        }
    }
    let after_cluster = clusters.len().min(1);
    clusters.splice(after_cluster..after_cluster, others);
    if arguments.wants("instructions") {
        match instructions::prepare_check() {
            // Its ports are fixed, so it starts before other steps can occupy them.
            Ok(()) => clusters.insert(
                0,
                Step { name: "instructions".to_owned(), command: xtask(&["instructions", "--check"]) },
            ),
            Err(reason) => plan.skip("instructions", reason),
        }
    }
    Prepared { clusters, containers: containers(arguments, plan) }
}

impl Prepared {
    /// Returns the steps without containers, and those with them.
    pub fn into_steps(self, found: &BuildOutput) -> (Vec<Step>, Vec<Step>) {
        let resolve = |step: Step| {
            let Some(program) = step.command.get_program().to_str().and_then(|name| found.test(name)) else {
                return step;
            };
            let mut command = run_tests(program);
            let variables = step.command.get_envs().filter_map(|(name, value)| Some((name, value?)));
            command.args(step.command.get_args()).envs(variables);
            Step { command, ..step }
        };
        (self.clusters.into_iter().map(resolve).collect(), self.containers.into_iter().map(resolve).collect())
    }
}

/// A test target in `tests/`. Its path is known only after the build, when [`Prepared::into_steps`] puts it in.
fn test_target(target: &str) -> Command {
    let mut command = Command::new(format!("tests {target}"));
    command.env("RIVERMARK_BIN", binary());
    command
}

fn black_box(arguments: &TestArguments, plan: &Plan) -> Vec<Step> {
    let mut steps = Vec::new();
    for BlackBox { step, target, needs_redis } in BLACK_BOX.iter().filter(|tests| arguments.wants(tests.step))
    {
        if *needs_redis && let Err(reason) = ensure_debian_program("redis-server", "redis-server") {
            plan.skip(step, reason);
            continue;
        }
        let mut command = test_target(target);
        // Each test starts a cluster of its own.
        let at_once = if matches!(*step, "cluster" | "import" | "backup") { TESTS_AT_ONCE } else { "1" };
        command.args(["--test-threads", at_once]);
        if *needs_redis {
            add_newest_servers(&mut command, plan);
        }
        match *step {
            "cluster" => prepare_cluster(&mut command, plan),
            "backup" => add_seaweedfs(&mut command, plan),
            "protocol" => {
                add_newest_servers(&mut command, plan);
                if let Err(reason) = allow_open_files(12_000) {
                    leave_out("ten_thousand_connections", reason, &mut command, plan);
                }
            }
            "differential" => {
                in_memory(&mut command);
            }
            _ => {}
        }
        steps.push(Step { name: (*step).to_owned(), command });
    }
    steps
}

fn prepare_cluster(command: &mut Command, plan: &Plan) {
    let strace = ensure_debian_program("strace", "strace").and_then(|()| {
        let may_trace = succeeds("strace", &["-o", "/dev/null", "true"]);
        may_trace.then_some(()).ok_or_else(|| "strace may not trace here".to_owned())
    });
    if let Err(reason) = strace {
        leave_out("slow_leader::a_slow_disk", reason.clone(), command, plan);
        leave_out("durability::a_quorum_syncs_before_the_reply", reason, command, plan);
    }
    if let Err(reason) = ensure_debian_program("zstd", "zstd") {
        leave_out("released::", reason, command, plan);
    }
    if let Some(reason) = releases::reason_to_skip_upgrades() {
        leave_out("released::upgrade::", reason, command, plan);
    }
    if let Err(reason) = ensure_debian_program("redis-cli", "redis-tools") {
        leave_out("tls::", reason, command, plan);
    }
}

fn clients(arguments: &TestArguments, root: &Path, plan: &Plan) -> Vec<Step> {
    let directory = root.join("tests/clients");
    let mut steps = Vec::new();
    if arguments.wants("clients python") {
        // Tests that run Debian's redis-cli, redis-benchmark or node-redis skip themselves if it is missing.
        if let Err(reason) = ensure_debian_program("redis-benchmark", "redis-tools") {
            plan.skip("clients redis-tools", reason);
        }
        if let Err(reason) = ensure_debian_program("redis-server", "redis-server") {
            plan.skip("clients with dumps of Redis", reason);
        }
        let exporter = "prometheus-redis-exporter";
        if let Err(reason) = ensure_debian_program(exporter, exporter) {
            plan.skip("clients with redis_exporter", reason);
        }
        // Debian's Node modules find each other only through this path.
        let node_redis =
            || succeeds("sh", &["-c", "NODE_PATH=/usr/share/nodejs node -e \"require('redis')\""]);
        if let Err(reason) = ensure_debian_package("node-redis", "node-redis", node_redis) {
            plan.skip("clients node-redis", reason);
        }
        for (package, test) in FOR_THE_MANUAL {
            if let Err(reason) = ensure_debian_package(package, package, || succeeds("sh", &["-c", test])) {
                plan.skip(&format!("clients with {package}"), reason);
            }
        }
        match python(root) {
            Ok(python) => {
                let mut command = Command::new(python);
                command
                    .args(["-m", "pytest", "-q", "-p", "no:cacheprovider", "--durations=10"])
                    .arg(&directory);
                // Each worker has a cluster of its own.
                command.args(["--numprocesses", TESTS_AT_ONCE, "--dist", "worksteal"]);
                command.env("RIVERMARK_BIN", binary()).env("PYTHONDONTWRITEBYTECODE", "1");
                steps.push(Step { name: "clients python".to_owned(), command });
            }
            Err(reason) => plan.skip("clients python", reason),
        }
    }
    if arguments.wants("clients redis-py") {
        match suites::prepare(&binary()) {
            Ok(mut command) => {
                command.arg("--quick");
                steps.push(Step { name: "clients redis-py".to_owned(), command });
            }
            Err(reason) => plan.skip("clients redis-py", reason),
        }
    }
    if arguments.wants("clients ioredis") {
        if npm_is_reachable() {
            let mut command = Command::new("sh");
            command
                .args(["-c", "npm ci --silent && npm test --silent"])
                .current_dir(directory.join("ioredis"));
            command.env("RIVERMARK_BIN", binary());
            steps.push(Step { name: "clients ioredis".to_owned(), command });
        } else {
            plan.skip("clients ioredis", "the npm registry is not reachable from here");
        }
    }
    steps
}

/// Tests the console in headless Chromium.
fn browser(root: &Path) -> Result<Step, String> {
    ensure_debian_program("chromium", "chromium")?;
    ensure_debian_program("chromedriver", "chromium-driver")?;
    ensure_debian_program("redis-cli", "redis-tools")?;
    let directory = root.join("tests/console");
    let python =
        ensure_python(&target_directory().join("python-console"), &directory.join("requirements.txt"))?;
    let mut command = Command::new(python);
    command.args(["-m", "pytest", "-q", "-p", "no:cacheprovider"]).arg(directory);
    command.env("RIVERMARK_BIN", binary()).env("PYTHONDONTWRITEBYTECODE", "1");
    Ok(Step { name: "browser".to_owned(), command })
}

/// Tests the packages and the Compose file with the debug binary.
fn containers(arguments: &TestArguments, plan: &Plan) -> Vec<Step> {
    let mut steps = Vec::new();
    if !arguments.wants("compose") && !arguments.wants("packages") {
        return steps;
    }
    if !image::has_container_engine() || !image::has_compose() {
        plan.skip("packages and compose", "there is no container engine with docker-compose here");
        return steps;
    }
    if arguments.wants("packages") {
        steps.push(Step { name: "packages".to_owned(), command: xtask(&["package", "--trial"]) });
    }
    if arguments.wants("compose") {
        steps
            .push(Step { name: "compose image".to_owned(), command: xtask(&["image", "--tag", TEST_IMAGE]) });
        let mut command = test_target("compose");
        command.arg("--test-threads=1").env("RIVERMARK_IMAGE", TEST_IMAGE);
        if let Err(reason) = ensure_debian_program("prometheus", "prometheus") {
            leave_out("prometheus::", reason, &mut command, plan);
        }
        steps.push(Step { name: "compose".to_owned(), command });
    }
    steps
}

/// This program with the debug binary, so that its work runs as a process with a timeout.
fn xtask(arguments: &[&str]) -> Command {
    let mut command = Command::new(std::env::current_exe().unwrap_or_default());
    command.args(arguments).arg("--binary").arg(binary());
    command
}

fn binary() -> PathBuf {
    built(Profile::Dev, "rivermark")
}
