//! The part of a run with faults, which come from the schedule or from commands.

use std::time::Duration;

use anyhow::{Result, bail, ensure};
use rivermark_output::human::count;

use super::Run;
use crate::arguments::ControlRequest;
use crate::clock::nanoseconds;
use crate::fault::{Fault, FaultKind, FaultSpan};
use crate::recording::ITEMS_MAX;
use crate::schedule::Schedule;

const TICK: Duration = Duration::from_millis(20);
/// Long enough for a program that compiles itself first.
const FIRST_COMMAND_TIMEOUT: Duration = Duration::from_secs(300);
const FIRST_COMMAND_HINT: Duration = Duration::from_secs(5);

impl Run<'_> {
    /// Returns when the time is up or the run must end, possibly with faults still active.
    pub(super) async fn inject_faults(&mut self) -> Result<()> {
        let (arguments, kinds) = (self.arguments, self.arguments.faults());
        if !arguments.has_own_load() && !kinds.is_empty() {
            self.wait_for_first_command().await?;
        }
        let deadline_ns =
            self.clock.now_ns().saturating_add(arguments.duration().map_or(u64::MAX, nanoseconds));
        for planned in Schedule::new(self.seed, kinds, arguments.nodes) {
            let start_ns = self.clock.now_ns() + nanoseconds(planned.quiet);
            // Even the shortest run has a fault.
            if (start_ns >= deadline_ns && !self.faults.is_empty()) || !self.wait_until(start_ns).await {
                break;
            }
            let is_injected = self.inject(planned.fault).await;
            if is_injected && planned.fault.kind != FaultKind::RollingRestart {
                self.wait_until(self.clock.now_ns() + nanoseconds(planned.held)).await;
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
            self.exit =
                self.program.as_mut().and_then(|program| Some((self.clock.now_ns(), program.exit_status()?)));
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
        let output = if let ControlRequest::Inject { fault, node } = request {
            let fault = Fault::requested(fault, node, self.arguments.nodes)?;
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
