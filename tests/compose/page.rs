//! Runs the shell lines of `docs/getting-started/docker-compose.md`, with the ports, the names and the image of a test.

use std::fs;
use std::path::PathBuf;
use std::process::{Command, Output};

use regex::{Captures, Regex};
use rivermark_tests::Compose;
use rivermark_tests::cluster::binary;
use rivermark_tests::compose::{SPARE, has_plugin};
use tempfile::TempDir;

use crate::compose::{ROUTER, image};

const LINE_SECONDS_MAX: &str = "300";
const WITHOUT_PLUGIN: &str =
    r#"docker() { if [ "$1" = compose ]; then shift; docker-compose "$@"; else command docker "$@"; fi; }"#;

pub struct Page<'a> {
    compose: &'a Compose,
    /// The lines that have not run yet.
    pub lines: Vec<String>,
    /// Stands in for the root of a clone, so that the files that lines write go elsewhere.
    directory: TempDir,
    exported: Vec<(String, String)>,
}

impl<'a> Page<'a> {
    pub fn read(compose: &'a Compose) -> Self {
        let root = rivermark_tests::root();
        let text = fs::read_to_string(root.join("docs/getting-started/docker-compose.md")).expect("the page");
        let blocks = text.split("```sh\n").skip(1).map(|rest| rest.split_once("```").expect("an end").0);
        let directory = tempfile::tempdir().expect("a directory");
        for name in [".env", "deploy"] {
            std::os::unix::fs::symlink(root.join(name), directory.path().join(name)).expect("a link");
        }
        let lines = blocks.flat_map(str::lines).map(str::to_owned).collect();
        Self { compose, lines, directory, exported: Vec::new() }
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// Removes and returns the first line with this text.
    pub fn take(&mut self, part: &str) -> String {
        let index = self.lines.iter().position(|line| line.contains(part));
        self.lines.remove(index.unwrap_or_else(|| panic!("the page has no more lines with `{part}`")))
    }

    /// Runs the first line with this text, and returns what it printed.
    pub fn run(&mut self, part: &str) -> String {
        let line = self.take(part);
        let Some((name, _)) = line.strip_prefix("export ").and_then(|rest| rest.split_once('=')) else {
            return self.succeeds(&line);
        };
        let value = self.succeeds(&format!("{line} && printenv {name}"));
        self.exported.push((name.to_owned(), value.trim().to_owned()));
        String::new()
    }

    pub fn succeeds(&self, line: &str) -> String {
        let output = self.output(line);
        let [out, err] =
            [output.stdout, output.stderr].map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
        assert!(output.status.success(), "{line}: {}\n{out}{err}", output.status);
        out
    }

    pub fn output(&self, line: &str) -> Output {
        let (prelude, line) = if has_plugin() {
            ("", line.to_owned())
        } else {
            (WITHOUT_PLUGIN, line.replace("-d --wait", "-d"))
        };
        let script = format!("{prelude}\nrivermark() {{ \"$PROGRAM\" \"$@\"; }}\n{}", self.localise(&line));
        let mut command = Command::new("timeout");
        command.args([LINE_SECONDS_MAX, "bash", "-c", &script]).current_dir(&self.directory);
        self.compose.set_environment(&mut command);
        command.env("PROGRAM", binary()).env("RIVERMARK_REPORTS", self.directory.path());
        command.env("RIVERMARK_ADDRESS", format!("127.0.0.1:{}", self.compose.http_port(0)));
        command.envs(self.exported.iter().cloned()).output().expect("bash runs")
    }

    fn localise(&self, line: &str) -> String {
        let host_ports = Regex::new(r"127\.0\.0\.1:(\d+)(?:-(\d+))?").expect("a pattern");
        let line = host_ports.replace_all(line, |found: &Captures<'_>| {
            let last = found.get(2).map(|last| format!("-{}", self.port(last.as_str())));
            format!("127.0.0.1:{}{}", self.port(&found[1]), last.unwrap_or_default())
        });
        let project = self.compose.project();
        line.replace("redis-cli ", &format!("redis-cli -e -p {} ", self.compose.port(0)))
            .replace("rivermark_", &format!("{project}_"))
            .replace("rivermark-dev", &self.compose.container("dev"))
            .replace(" rivermark dev", &format!(" {} dev", image()))
    }

    fn port(&self, documented: &str) -> u16 {
        let service = match &documented[1..] {
            "379" => 0,
            "380" => 1,
            "381" => 2,
            "382" => SPARE,
            "390" => ROUTER,
            _ => panic!("no service has the port {documented}"),
        };
        if documented.starts_with('8') { self.compose.http_port(service) } else { self.compose.port(service) }
    }
}

impl Drop for Page<'_> {
    fn drop(&mut self) {
        // The container is not part of the project, so Compose would leave it.
        self.output("docker rm --force --volumes rivermark-dev");
    }
}
