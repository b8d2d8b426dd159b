//! The steps of `cargo xtask test`: what each needs, and its command.

use std::process::Command;

use anyhow::{Context, Result, ensure};

use super::long;
use crate::compile::{Artifacts, Kind, binary};
use crate::fuzz::in_memory;
use crate::measure::instructions;
use crate::tools::*;
use crate::workspace::{cargo, root, target_directory};
use crate::{image, kubernetes, releases, simulate, suites};

/// Named apart from any image that the user may have built.
const TEST_IMAGE: &str = "rivermark-test";
/// How many tests of one step run at the same time, in the steps with the most tests. Each starts a cluster of its own.
const TESTS_AT_ONCE: &str = "2";
/// The same for tests that hardly compute, because they wait for the rounds of an import.
const WAITING_TESTS_AT_ONCE: &str = "4";
/// The modules of `tests/extended.rs` that are steps. A test belongs to the first that contains it.
const MODULES: [&str; 12] = [
    "cluster::upgrade",
    "cluster",
    "backup",
    "compat",
    "compose::start",
    "compose",
    "gaps",
    "import",
    "other_users",
    "redis_rs",
    "sizing",
    "tidy",
];
/// Stands for [`long::TESTS`] where a module is expected.
const LONG: &str = "long";
const SERVERS: [Tool; 3] = [REDIS, NEWEST_REDIS, VALKEY];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lane {
    Clusters,
    /// These share an image and ports, and mostly wait for the container engine.
    Containers,
    /// Nothing in these depends on how long they take, so they run at low priority.
    Background,
}

/// What must be built for a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    Binary,
    Simulation,
    Test(&'static str),
    AllTests,
}

type MakeCommand = Box<dyn Fn(&Artifacts) -> Result<Command>>;

pub struct Definition {
    pub name: String,
    pub lane: Lane,
    pub targets: Vec<Target>,
    tools: Vec<Tool>,
    /// Checks what it needs beside tools.
    precondition: fn() -> Result<()>,
    pub command: MakeCommand,
}

impl Definition {
    /// # Errors
    /// If the step cannot run on this machine.
    pub fn check(&self) -> Result<()> {
        require(&self.tools).and_then(|()| (self.precondition)())
    }

    fn needs(mut self, tools: &[Tool]) -> Self {
        self.tools.extend(tools);
        self
    }

    fn provided(self, precondition: fn() -> Result<()>) -> Self {
        Self { precondition, ..self }
    }

    fn builds(mut self, target: Target) -> Self {
        self.targets.push(target);
        self
    }

    fn lane(self, lane: Lane) -> Self {
        Self { lane, ..self }
    }

    /// Changes the command once it is made.
    fn with(self, change: impl Fn(&mut Command) -> &mut Command + 'static) -> Self {
        let make = self.command;
        let command = Box::new(move |artifacts: &Artifacts| {
            let mut command = make(artifacts)?;
            change(&mut command);
            Ok(command)
        });
        Self { command, ..self }
    }
}

fn step(name: &str, command: impl Fn(&Artifacts) -> Result<Command> + 'static) -> Definition {
    let name = name.to_owned();
    let command = Box::new(command);
    Definition {
        name,
        lane: Lane::Background,
        targets: vec![],
        tools: vec![],
        precondition: || Ok(()),
        command,
    }
}

/// A step that starts nodes.
fn black_box(name: &str, command: impl Fn(&Artifacts) -> Result<Command> + 'static) -> Definition {
    step(name, command).lane(Lane::Clusters).builds(Target::Binary).with(|command| {
        command.env("RIVERMARK_BIN", binary()).env("RIVERMARK_TEST_SEAWEEDFS", SEAWEEDFS.path());
        command.env("RIVERMARK_TEST_REDIS", NEWEST_REDIS.path()).env("RIVERMARK_TEST_VALKEY", VALKEY.path())
    })
}

/// In each lane, the longest come first.
pub fn all() -> Vec<Definition> {
    [clusters(), containers(), lints(), searches()].into_iter().flatten().collect()
}

fn clusters() -> Vec<Definition> {
    vec![
        // This step's ports are fixed, so it starts before other steps can occupy them.
        black_box("instructions", |_| xtask_with_binary(&["instructions", "--check"]))
            .provided(instructions::require_for_check),
        module("cluster", "cluster", TESTS_AT_ONCE).needs(&[STRACE, REDIS_CLI]),
        black_box("kubernetes", |_| kubernetes::story(&binary())).provided(kubernetes::require_for_story),
        module("long rust", LONG, TESTS_AT_ONCE).needs(&[REDIS_CLI]).provided(releases::require),
        python_clients("clients python", "not jedis and not long"),
        python_clients("long python", "long"),
        module("upgrades", "cluster::upgrade", TESTS_AT_ONCE).provided(releases::require),
        browser("browser", "not long"),
        browser("long console", "long"),
        module("import", "import", WAITING_TESTS_AT_ONCE)
            .needs(&SERVERS)
            .needs(&[OPENSSL])
            .provided(releases::require),
        module("backup", "backup", TESTS_AT_ONCE).needs(&[SEAWEEDFS]).provided(releases::require),
        module("gaps", "gaps", TESTS_AT_ONCE).needs(&SERVERS),
        module("other users", "other_users", "1").provided(require_root),
        module("sizing", "sizing", "2").needs(&[E2FSPROGS]).provided(require_root),
        module("differential", "compat", "1").needs(&SERVERS).with(in_memory),
        black_box("clients redis-py", |_| suites::command(&binary())).with(|command| command.arg("--quick")),
        pytest("clients jedis", PYTHON, "tests/clients/test_examples.py")
            .needs(&[JEDIS])
            .provided(require_jdk)
            .with(|command| command.args(["-m", "jedis"]).env("RIVERMARK_TEST_JEDIS", JEDIS.path())),
        module("clients redis-rs", "redis_rs", "1"),
        black_box("clients ioredis", |_| {
            Ok(in_directory("tests/clients/ioredis", &["npm", "test", "--silent"]))
        })
        .needs(&[IOREDIS]),
        black_box("helm", |_| kubernetes::rendering_tests(&binary())),
        black_box("scripts on redis", |built| ignored(built, "scripts"))
            .builds(Target::Test("scripts"))
            .needs(&SERVERS),
        black_box("protocol", |built| ignored(built, "quick")).builds(Target::Test("quick")).needs(&SERVERS),
        black_box("namespaces", |built| ignored(built, "node").map(as_root))
            .builds(Target::Test("node"))
            .needs(&[IPROUTE]),
    ]
}

fn python_clients(name: &str, markers: &'static str) -> Definition {
    pytest(name, PYTHON, "tests/clients")
        .needs(&[REDIS, REDIS_CLI, OPENSSL])
        .needs(&CLIENTS)
        .with(move |command| command.args(["-m", markers]))
        .with(|command| command.args(["--numprocesses", TESTS_AT_ONCE, "--dist", "worksteal"]))
}

fn browser(name: &str, markers: &'static str) -> Definition {
    pytest(name, PYTHON_CONSOLE, "tests/console")
        .needs(&[CHROMIUM, REDIS_CLI])
        .with(move |command| command.args(["-m", markers]))
}

fn require_root() -> Result<()> {
    ensure!(
        rustix::process::geteuid().is_root(),
        "run it as root, because it changes its user, creates control groups or mounts file systems"
    );
    Ok(())
}

fn require_jdk() -> Result<()> {
    ensure!(succeeds("javac", &["-version"]), "install a JDK, version 17 or later");
    Ok(())
}

fn containers() -> Vec<Definition> {
    let steps = [
        black_box("packages", |_| xtask_with_binary(&["package", "--trial"])).needs(&DEBIAN_IMAGE),
        black_box("image for compose", |_| xtask_with_binary(&["image", "--tag", TEST_IMAGE])),
        module("start of compose", "compose::start", "1")
            .with(|command| command.env("RIVERMARK_IMAGE", TEST_IMAGE)),
        module("compose", "compose", "1")
            .needs(&[PROMETHEUS])
            .with(|command| command.env("RIVERMARK_IMAGE", TEST_IMAGE)),
    ];
    let has_engine = || {
        ensure!(
            image::has_container_engine() && image::has_compose(),
            "install Docker with Compose, and start it"
        );
        Ok(())
    };
    steps.map(|step| step.lane(Lane::Containers).provided(has_engine)).into()
}

fn lints() -> Vec<Definition> {
    let with_cargo = |name: &str, arguments: &'static str| {
        step(name, |_| Ok(cargo(&root()))).with(move |command| command.args(arguments.split(' ')))
    };
    // `ruff.toml` lists older files as exceptions.
    let ruff = |name: &str, arguments: &'static str| {
        step(name, |_| Ok(python(PYTHON, "ruff")))
            .needs(&[PYTHON])
            .with(move |command| command.args(arguments.split(' ')))
    };
    let promtool = |action: &'static str, file: &'static str| {
        let command =
            move |_: &_| Ok(in_directory("deploy/prometheus", &["promtool", action, "rules", file]));
        step(&format!("alerts {action}"), command).needs(&[PROMTOOL])
    };
    // In the directory of the tests, clippy would hold the lock that `cargo test` needs. The two share hardly any compiled unit.
    let clippy = |name: &str, arguments: &'static str| {
        with_cargo(name, arguments)
            .with(|command| command.env("CARGO_TARGET_DIR", target_directory().join("clippy")))
    };
    let unit = |name: &str, program: &'static str| {
        // Some of these start processes under a timeout, so they must not run at low priority.
        step(name, move |built| Ok(built.find(Kind::Test, program)?.tests()))
            .builds(Target::AllTests)
            .lane(Lane::Clusters)
    };
    vec![
        with_cargo("format", "fmt --all --check"),
        ruff("python lint", "check ."),
        ruff("python format", "format --check ."),
        promtool("check", "rivermark.rules.yml"),
        promtool("test", "rivermark.rules.test.yml"),
        step("tidy", |built| tests_in(built, "tidy")).builds(Target::Test("extended")),
        unit("unit xtask", "xtask"),
        unit("unit fuzz", "rivermark_fuzz"),
        unit("unit containers", "rivermark-containers"),
        clippy("clippy", "clippy --quiet --workspace --all-targets -- --deny warnings"),
        clippy("clippy extended", "clippy --quiet --workspace --test extended -- --deny warnings"),
    ]
}

fn searches() -> Vec<Definition> {
    let simulations = simulate::steps().into_iter().map(|(name, arguments)| {
        step(&name, |built| Ok(Command::new(&built.find(Kind::Test, simulate::PROGRAM)?.path)))
            .builds(Target::Simulation)
            .with(move |command| command.args(&arguments))
    });
    simulations.chain([step("model", |_| xtask(&["model", "--quick"]))]).collect()
}

fn module(name: &str, module: &'static str, threads: &'static str) -> Definition {
    black_box(name, move |built| tests_in(built, module))
        .builds(Target::Test("extended"))
        .with(move |command| command.args(["--test-threads", threads]))
}

/// Names each test, because a filter such as `cluster::` would also match inside other modules.
fn tests_in(built: &Artifacts, module: &str) -> Result<Command> {
    let program = built.find(Kind::Test, "extended")?;
    let list = String::from_utf8(program.tests().arg("--list").output()?.stdout)?;
    let mut command = program.tests();
    command.arg("--exact").args(names_in(&list, module, &long::TESTS)?);
    Ok(command)
}

/// The tests of one of [`MODULES`] or of [`LONG`], from the output of `--list`.
fn names_in<'a>(list: &'a str, module: &str, long: &[&str]) -> Result<Vec<&'a str>> {
    let all: Vec<&str> = list.lines().filter_map(|line| line.strip_suffix(": test")).collect();
    for name in long {
        ensure!(all.contains(name), "there is no test {name}: update crates/dev/xtask/src/test/long.rs");
    }
    let mut names = Vec::new();
    for name in all {
        let owner = if long.contains(&name) {
            Some(LONG)
        } else {
            MODULES.into_iter().find(|module| name.starts_with(&format!("{module}::")))
        };
        if owner.with_context(|| format!("no step runs {name}: add one for its module"))? == module {
            names.push(name);
        }
    }
    ensure!(!names.is_empty(), "there are no tests in {module}");
    Ok(names)
}

/// The tests of a program that `cargo test` leaves out.
fn ignored(built: &Artifacts, program: &str) -> Result<Command> {
    let mut command = built.find(Kind::Test, program)?.tests();
    command.arg("--ignored");
    Ok(command)
}

fn as_root(command: Command) -> Command {
    if rustix::process::geteuid().is_root() {
        command
    } else {
        run_by(&["unshare", "--map-root-user"], &command)
    }
}

/// A command that a launcher such as `nice` runs.
pub fn run_by(launcher: &[&str], command: &Command) -> Command {
    let mut outer = Command::new(launcher[0]);
    outer.args(&launcher[1..]).arg(command.get_program()).args(command.get_args());
    for (name, value) in command.get_envs() {
        match value {
            Some(value) => outer.env(name, value),
            None => outer.env_remove(name),
        };
    }
    outer.current_dir(command.get_current_dir().unwrap_or(&root()));
    outer
}

fn in_directory(directory: &str, words: &[&str]) -> Command {
    let mut command = Command::new(words[0]);
    command.args(&words[1..]).current_dir(root().join(directory));
    command
}

fn python(environment: Tool, module: &str) -> Command {
    let mut command = Command::new(environment.path());
    command.args(["-m", module]).env("PYTHONDONTWRITEBYTECODE", "1").current_dir(root());
    command
}

fn pytest(name: &str, environment: Tool, directory: &'static str) -> Definition {
    black_box(name, move |_| Ok(python(environment, "pytest")))
        .needs(&[environment])
        .with(move |command| command.args(["-q", "-p", "no:cacheprovider", "--durations=10", directory]))
}

/// This program, so that its work runs as a process with a timeout.
fn xtask(arguments: &[&str]) -> Result<Command> {
    let mut command = Command::new(std::env::current_exe()?);
    command.args(arguments);
    Ok(command)
}

fn xtask_with_binary(arguments: &[&str]) -> Result<Command> {
    let mut command = xtask(arguments)?;
    command.arg("--binary").arg(binary());
    Ok(command)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_test_belongs_to_exactly_one_step() {
        let list = "cluster::goals::a: test\ncluster::upgrade::b: test\nimport::redis_cluster::c: test\n";
        assert_eq!(names_in(list, "cluster", &[]).expect("found"), ["cluster::goals::a"]);
        assert_eq!(names_in(list, "cluster::upgrade", &[]).expect("found"), ["cluster::upgrade::b"]);
        assert!(names_in(list, "backup", &[]).is_err(), "a step without tests would pass");
        let error = names_in(&format!("{list}new::d: test\n"), "cluster", &[]).expect_err("nobody runs it");
        assert!(error.to_string().contains("new::d"), "{error}");
    }

    #[test]
    fn a_long_test_leaves_the_step_of_its_module_and_must_exist() {
        let list = "cluster::a: test\ncluster::b: test\n";
        assert_eq!(names_in(list, "cluster", &["cluster::b"]).expect("found"), ["cluster::a"]);
        assert_eq!(names_in(list, LONG, &["cluster::b"]).expect("found"), ["cluster::b"]);
        let error = names_in(list, "cluster", &["cluster::renamed"]).expect_err("no such test");
        assert!(error.to_string().contains("cluster::renamed"), "{error}");
    }

    #[test]
    fn setup_installs_what_the_steps_need() {
        let installed = for_tests();
        for step in all() {
            assert!(step.tools.iter().all(|tool| installed.contains(tool)), "{}", step.name);
        }
    }
}
