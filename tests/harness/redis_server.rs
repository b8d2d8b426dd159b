//! A real Redis or Valkey, to compare with or to import from.

use std::ffi::OsString;
use std::net::TcpStream;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use tempfile::TempDir;

use crate::ports::free_base;

/// Which server to run. `cargo xtask setup` installs them, and `cargo xtask test` sets the variables.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flavor {
    /// The `redis-server` on the `PATH`. Debian 12 has 7.0.
    Distribution,
    /// `RIVERMARK_TEST_REDIS`, or else the one on the `PATH`.
    Newest,
    /// `RIVERMARK_TEST_VALKEY`, or else the `valkey-server` on the `PATH`.
    Valkey,
}

impl Flavor {
    fn program(self) -> OsString {
        let from = |variable, default: &str| std::env::var_os(variable).unwrap_or_else(|| default.into());
        match self {
            Self::Distribution => "redis-server".into(),
            Self::Newest => from("RIVERMARK_TEST_REDIS", "redis-server"),
            Self::Valkey => from("RIVERMARK_TEST_VALKEY", "valkey-server"),
        }
    }
}

/// A private server, without persistence unless asked for, stopped when this value is dropped.
pub struct RedisServer {
    port: u16,
    command: Command,
    child: Child,
    directory: TempDir,
}

impl RedisServer {
    /// Starts the distribution's server with extra arguments.
    pub fn start(extra: &[&str]) -> Self {
        Self::start_flavor(Flavor::Distribution, extra)
    }

    /// # Panics
    /// If the server is not installed, or does not answer within a minute.
    pub fn start_flavor(flavor: Flavor, extra: &[&str]) -> Self {
        let directory = TempDir::new().expect("a temporary directory");
        // In cluster mode, Redis also listens 10,000 ports higher.
        let port = free_base(&[0, 10_000]);
        let mut command = Command::new(flavor.program());
        command.args(["--port", &port.to_string(), "--bind", "127.0.0.1", "--save", "", "--dir"]);
        command.arg(directory.path()).args(extra).stdout(Stdio::null());
        Self { port, child: spawn(&mut command, port), command, directory }
    }

    pub fn port(&self) -> u16 {
        self.port
    }

    /// Where `SAVE` writes `dump.rdb`.
    pub fn directory(&self) -> &Path {
        self.directory.path()
    }

    pub fn kill(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }

    /// Kills the server, and starts it again with whatever it has saved.
    pub fn restart(&mut self) {
        self.kill();
        self.child = spawn(&mut self.command, self.port);
    }
}

fn spawn(command: &mut Command, port: u16) -> Child {
    let child = command.spawn().expect("the server is installed: `cargo xtask setup` does that");
    let deadline = Instant::now() + Duration::from_secs(60);
    while TcpStream::connect(("127.0.0.1", port)).is_err() {
        assert!(Instant::now() < deadline, "{} does not answer", command.get_program().display());
        std::thread::sleep(Duration::from_millis(5));
    }
    child
}

impl Drop for RedisServer {
    fn drop(&mut self) {
        self.kill();
    }
}
