//! The part of a run with faults, which come from the schedule or from commands.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use rivermark_output::human::count;

use super::Run;
use crate::arguments::ControlRequest;
use crate::clock::nanoseconds;
use crate::fault::{Fault, FaultKind, FaultSpan};
use crate::proxy::KillPoint;
use crate::recording::{ITEMS_MAX, WriteKind};
use crate::schedule::{Schedule, Usage};
use crate::verdict::final_state::Reader;

const TICK: Duration = Duration::from_millis(20);
/// Long enough for a program that compiles itself first.
const FIRST_COMMAND_TIMEOUT: Duration = Duration::from_secs(300);
const FIRST_COMMAND_HINT: Duration = Duration::from_secs(5);
/// A node is in use if the program has sent it a command within this time. It is shorter than the time between two faults.
const USAGE_WINDOW: Duration = Duration::from_millis(1400);
/// In one `kill-program`, each at another kind of write.
const KILLS_MAX: usize = 8;
/// For the programs to start and to ask for entries again.
const RESTART_TIMEOUT: Duration = Duration::from_secs(30);
/// For the programs to reach the next kind of write.
const KILL_POINT_TIMEOUT: Duration = Duration::from_secs(3);

impl Run<'_> {
    /// Returns when the time is up or the run must end, possibly with faults still active.
    pub(super) async fn inject_faults(&mut self) -> Result<()> {
        let (arguments, kinds) = (self.arguments, self.arguments.faults());
        if !arguments.has_own_load() && !kinds.is_empty() {
            self.wait_for_first_command().await?;
        }
        let deadline_ns =
            self.clock.now_ns().saturating_add(arguments.duration().map_or(u64::MAX, nanoseconds));
        for planned in Schedule::new(self.seed, &kinds, arguments.nodes) {
            let start_ns = self.clock.now_ns() + nanoseconds(planned.quiet);
            // Even the shortest run has a fault.
            let promised = if arguments.promises_each_fault() { kinds.len() } else { 1 };
            if (start_ns >= deadline_ns && self.faults.len() >= promised) || !self.wait_until(start_ns).await
            {
                break;
            }
            let fault = self.usage().await.aim(planned.fault, &self.faults);
            match (self.inject(fault).await, fault.kind) {
                (false, _) | (_, FaultKind::RollingRestart) => {}
                (true, FaultKind::KillProgram) => self.kill_programs().await?,
                (true, _) => _ = self.wait_until(self.clock.now_ns() + nanoseconds(planned.held)).await,
            }
            self.heal().await;
        }
        self.wait_until(deadline_ns).await;
        let is_left_out = |kind: &&FaultKind| self.faults.iter().all(|fault| fault.name != kind.to_string());
        let left_out: Vec<String> = kinds.iter().filter(is_left_out).map(ToString::to_string).collect();
        if !left_out.is_empty() {
            self.notes.push(format!("The run ended before these faults: {}.", left_out.join(", ")));
        }
        if self.recording.borrow().is_full() {
            let limit = count(ITEMS_MAX as u64);
            self.notes.push(format!(
                "The run ended early, at its limit of {limit} commands and returned entries: send fewer."
            ));
        }
        Ok(())
    }

    async fn usage(&self) -> Usage {
        let (connected, slots) = {
            let recording = self.recording.borrow();
            let streams: BTreeSet<&str> =
                recording.of_program().map(|record| record.operation.key()).collect();
            let slots: Vec<_> = streams.into_iter().map(|stream| recording.streams[stream].slot()).collect();
            (recording.nodes_in_use(nanoseconds(USAGE_WINDOW)), slots)
        };
        let ports =
            async { Reader::open(&self.cluster.client_proxies()[0]).await?.leader_ports(&slots).await };
        let node = |port: u16| {
            port.checked_sub(self.arguments.port).filter(|at| *at < self.arguments.nodes).map(|at| at + 1)
        };
        Usage { connected, leaders: ports.await.unwrap_or_default().into_iter().filter_map(node).collect() }
    }

    /// A kill at a random moment would mostly find a worker idle. So each comes right after a write has been applied.
    async fn kill_programs(&mut self) -> Result<()> {
        let (mut used, mut longest_ns) = (Vec::new(), 0);
        for kills in 0..KILLS_MAX {
            let began_ns = self.clock.now_ns();
            let was_reached = self.wait_for_kill_point(&mut used, None).await;
            longest_ns = longest_ns.max(if was_reached { self.clock.now_ns() - began_ns } else { 0 });
            if !was_reached && (kills > 0 || self.exit.is_some()) {
                break;
            }
            self.programs.kill(None).await;
            self.programs.restart()?;
        }
        // The proxy cannot tell whose XACK it sees, so each of several programs also runs alone until its first.
        let named = &self.arguments.named_programs;
        for (name, _) in named.iter().filter(|_| named.len() > 1) {
            if !self.can_continue() {
                break;
            }
            self.programs.kill(None).await;
            self.programs.restart_only(Some(name))?;
            if self.wait_for_kill_point(&mut Vec::new(), Some(longest_ns)).await {
                self.programs.kill(None).await;
            }
        }
        // The time that they take to start is no stall.
        let began_ns = self.clock.now_ns();
        self.programs.restart()?;
        while !self.has_read_since(began_ns)
            && self.clock.now_ns() < began_ns + longest_ns + nanoseconds(KILL_POINT_TIMEOUT)
            && self.can_continue()
        {
            tokio::time::sleep(TICK).await;
        }
        Ok(())
    }

    /// Also true for programs without groups.
    fn has_read_since(&self, since_ns: u64) -> bool {
        let recording = self.recording.borrow();
        let last_read = recording.of_program().rfind(|record| record.operation.group().is_some());
        last_read.is_none_or(|record| record.exchange.sent_ns > since_ns)
    }

    /// Returns whether the programs were killed. If so, [`Programs::kill`](crate::supervisor::Programs::kill) must follow at once.
    /// Unless it is known how long they take to start, the timeout begins with their first read.
    async fn wait_for_kill_point(&mut self, used: &mut Vec<WriteKind>, mut start_ns: Option<u64>) -> bool {
        let network = self.cluster.network();
        network
            .kill_point
            .replace(Some(KillPoint { groups: self.programs.killable(), used: std::mem::take(used) }));
        let is_reached = || network.kill_point.borrow().as_ref().is_some_and(|point| point.groups.is_empty());
        let began_ns = self.clock.now_ns();
        // Nothing is awaited between the two checks, so the kill is never taken for a crash.
        while !is_reached() && self.can_continue() {
            let waited_ns = self.clock.now_ns() - began_ns;
            start_ns = start_ns.or_else(|| self.has_read_since(began_ns).then_some(waited_ns));
            if waited_ns >= start_ns.unwrap_or(nanoseconds(RESTART_TIMEOUT)) + nanoseconds(KILL_POINT_TIMEOUT)
            {
                break;
            }
            tokio::time::sleep(TICK).await;
        }
        let was_reached = is_reached();
        *used = network.kill_point.take().map(|point| point.used).unwrap_or_default();
        was_reached
    }

    async fn wait_for_first_command(&mut self) -> Result<()> {
        let deadline_ns = self.clock.now_ns() + nanoseconds(FIRST_COMMAND_TIMEOUT);
        let mut hint_ns = Some(self.clock.now_ns() + nanoseconds(FIRST_COMMAND_HINT));
        while self.recording.borrow().program_began_ns.is_none()
            && self.wait_until(self.clock.now_ns() + nanoseconds(TICK)).await
        {
            let (seconds, url) = (FIRST_COMMAND_TIMEOUT.as_secs(), &self.cluster.urls()[0]);
            if hint_ns.take_if(|at_ns| *at_ns <= self.clock.now_ns()).is_some() {
                self.announce(format_args!(
                    "waiting up to {seconds} s for the first command on a stream at {url}"
                ));
            }
            ensure!(
                self.clock.now_ns() < deadline_ns,
                "no command on a stream has completed in {seconds} s. Clients must connect to REDIS_URL, which is {url}"
            );
        }
        Ok(())
    }

    /// Serves requests until a time. Returns false if the run must end instead.
    async fn wait_until(&mut self, until_ns: u64) -> bool {
        while self.can_continue() && self.stopper.is_none() && !self.recording.borrow().is_full() {
            if self.clock.now_ns() >= until_ns {
                return true;
            }
            let Some((request, caller)) = self.requests.try_next() else {
                tokio::time::sleep(TICK).await;
                continue;
            };
            match request {
                ControlRequest::Stop => self.stopper = Some(caller),
                _ => caller.respond(self.serve(request).await.as_deref().map(|output| (0, output))).await,
            }
        }
        false
    }

    /// False once the program has exited, the user has interrupted, or the cluster is broken.
    pub(super) fn can_continue(&mut self) -> bool {
        if self.exit.is_none() {
            self.exit = self.programs.poll(self.clock.now_ns(), self.is_settling);
        }
        if self.problems.is_empty() {
            self.problems.extend(self.cluster.ensure_alive().err().map(|error| format!("{error:#}")));
        }
        self.exit.is_none() && self.problems.is_empty() && !self.interrupted.is_cancelled()
    }

    async fn serve(&mut self, request: ControlRequest) -> Result<String> {
        ensure!(
            self.arguments.faults().is_empty(),
            "this run injects and heals its own faults; start it with --faults none to do that by command"
        );
        let output = if let ControlRequest::Inject { fault, node, program } = request {
            let fault = Fault::requested(fault, node, self.arguments.nodes)?;
            if fault.kind == FaultKind::KillProgram {
                self.programs.ensure_named(program.as_deref())?;
                self.programs.kill(program.as_deref()).await;
            } else {
                ensure!(program.is_none(), "--program applies only to kill-program");
            }
            if let Some(active) =
                self.cluster.active_faults().iter().find(|active| fault.conflicts_with(**active))
            {
                bail!("cannot inject {fault} during {active}: run `rivermark chaos heal` first");
            }
            if self.inject(fault).await && fault.kind == FaultKind::RollingRestart {
                self.heal().await;
            }
            format!("injected {fault}")
        } else {
            self.heal().await;
            "all nodes are ready".to_owned()
        };
        self.problems.first().map_or(Ok(output), |problem| bail!("{problem}"))
    }

    /// Returns whether it succeeded.
    async fn inject(&mut self, fault: Fault) -> bool {
        self.announce(fault);
        let (name, description, injected_ns) =
            (fault.kind.to_string(), fault.kind.description(), self.clock.now_ns());
        let (node, node_down_until_ns, healed_ns) = (fault.node, None, injected_ns);
        self.faults.push(FaultSpan { name, description, node, injected_ns, node_down_until_ns, healed_ns });
        let result = self.cluster.inject(fault).await;
        result.map_err(|error| self.problems.push(format!("{fault} failed: {error:#}"))).is_ok()
    }

    pub(super) async fn heal(&mut self) {
        let (active, began_ns) = (self.cluster.active_faults().to_vec(), self.clock.now_ns());
        let Some(last) = active.last() else { return };
        if let Err(error) = self.programs.restart() {
            self.notes.push(format!("A program could not be started again: {error:#}."));
        }
        match self.cluster.heal().await {
            Ok(()) => self.announce("healed"),
            Err(error) => self.problems.push(format!("the cluster did not recover from {last}: {error:#}")),
        }
        let first = self.faults.len() - active.len();
        for span in &mut self.faults[first..] {
            span.healed_ns = self.clock.now_ns();
            span.node_down_until_ns =
                (active.len() == 1 && last.kind.disables_one_node()).then_some(began_ns);
        }
    }
}
