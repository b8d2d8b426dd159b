//! A cluster under callgrind.
//!
//! Its nodes run some fifty times slower than usual, and slower still on a busy machine. On a real clock, heartbeats
//! and other timers would fire that much more often for each write. So the load advances the nodes' clock, by the
//! time that its writes take in a normal run.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use super::load::{Load, NODES, Shape};
use crate::measure::launchers::SteppedClock;
use crate::measure::leaders::wait_for_balance;
use crate::measure::process::Process;
use crate::measure::resp::Connection;
use crate::measure::servers::{RIVERMARK_PORT, Server, start_cluster_at, wait_until};

pub const PORT: u16 = RIVERMARK_PORT;
const SHARDS: u16 = 3;
/// Short enough that followers get their heartbeats in time.
const IDLE_STEP: Duration = Duration::from_millis(50);
/// Real time, in which the nodes exchange the messages of such a step.
const IDLE_PAUSE: Duration = Duration::from_millis(10);
/// By the nodes' clock, like the next.
const WARM_UP: Duration = Duration::from_millis(40);
const MEASURED: Duration = Duration::from_millis(400);

/// Starts a cluster with a command that ends in `rivermark dev`.
pub fn start(dev: Command, directory: &Path) -> Result<Server> {
    start_cluster_at(PORT, dev, directory, NODES, SHARDS)
}

pub struct Callgrind {
    cluster: Server,
    clock: SteppedClock,
    directory: PathBuf,
    dumps: u32,
}

impl Callgrind {
    pub fn start(binary: &Path, directory: &Path) -> Result<Self> {
        let clock = SteppedClock::create(directory.join("clock"))?;
        let mut dev = clock.command("valgrind")?;
        dev.args(["--tool=callgrind", "--trace-children=yes", "--instr-atstart=no", "--quiet"]);
        dev.arg(format!("--log-file={}/%p.log", directory.display()));
        dev.arg(format!("--vgdb-prefix={}/vgdb", directory.display()));
        dev.arg(format!("--callgrind-out-file={}/%p", directory.display())).arg(binary).arg("dev");
        let cluster = start(dev, &directory.join("data"))?;
        let callgrind = Self { cluster, clock, directory: directory.to_owned(), dumps: 0 };
        wait_for_balance(binary, PORT, NODES, |time| callgrind.idle(time))?;
        callgrind.control(&["instrumentation", "on"])?;
        Ok(callgrind)
    }

    /// Advances the clock as fast as the nodes can follow it.
    fn idle(&self, time: Duration) -> Result<()> {
        let mut nodes = (PORT..PORT + NODES).map(Connection::open).collect::<Result<Vec<_>>>()?;
        for _ in 0..time.as_millis() / IDLE_STEP.as_millis() {
            self.clock.advance(IDLE_STEP)?;
            for node in &mut nodes {
                node.call("PING").map(drop)?;
            }
            std::thread::sleep(IDLE_PAUSE);
        }
        Ok(())
    }

    /// Returns each node's profile, and the number of writes in them.
    pub fn profile(&mut self, shape: Shape) -> Result<(Vec<String>, u64)> {
        let mut load = Load::connect(PORT, shape)?;
        load.run(shape.rounds_in(WARM_UP), |step| self.clock.advance(step))?;
        self.control(&["zero"])?;
        let writes = load.run(shape.rounds_in(MEASURED), |step| self.clock.advance(step))?;
        self.control(&["dump"])?;
        self.dumps += 1;
        let read = |pid| std::fs::read_to_string(self.directory.join(format!("{pid}.{}", self.dumps)));
        let profiles = self.cluster.node_pids.iter().map(read).collect::<Result<_, _>>();
        Ok((profiles.context("reading what callgrind counted")?, writes))
    }

    /// Sends a monitor command to callgrind in each node.
    fn control(&self, command: &[&str]) -> Result<()> {
        for (pid, port) in self.cluster.node_pids.iter().zip(PORT..) {
            let mut vgdb = Command::new("vgdb");
            vgdb.arg(format!("--vgdb-prefix={}/vgdb", self.directory.display()));
            vgdb.args([&format!("--pid={pid}"), "--max-invoke-ms=0"]).args(command);
            let mut vgdb =
                vgdb.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().context("starting vgdb")?;
            // Valgrind looks for commands only while the program runs, and vgdb cannot wake a process that is
            // already traced.
            let mut connection = Connection::open(port)?;
            wait_until("timed out waiting for callgrind to take a command", || {
                connection.call("PING").is_err() || !matches!(vgdb.try_wait(), Ok(None))
            })?;
            let output = vgdb.wait_with_output()?;
            ensure!(output.status.success(), "vgdb failed: {}", String::from_utf8_lossy(&output.stderr));
        }
        Ok(())
    }
}

impl Drop for Callgrind {
    fn drop(&mut self) {
        // On their clock, the nodes would take minutes to shut down.
        for pid in [self.cluster.pid()].iter().chain(&self.cluster.node_pids) {
            let _ = Process(*pid).kill();
        }
    }
}
