//! A run from start to verdict: start the cluster and the clients, inject faults, heal, let consumers recover, end the
//! clients, read the final state, and check it.

mod files;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use rivermark_oracle::observation::Healed;
use rivermark_oracle::queues::Queue;
use rivermark_output::human::count;
use rivermark_output::{say, say_err};
use rivermark_types::{EntryId, StreamKey};
use rivermark_workload::Queues;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;

use self::files::Files;
use crate::COULD_NOT_RUN;
use crate::arguments::{ChaosArguments, ControlRequest};
use crate::clock::{Clock, human_time, nanoseconds, seconds};
use crate::cluster::Cluster;
use crate::cluster::status::{Leaders, poll_leaders};
use crate::control::{self, Caller, Requests};
use crate::fault::{Fault, FaultKind, FaultSpan};
use crate::load::{Load, REPLY_TIMEOUT};
use crate::program::command_line;
use crate::proxy::KillPoint;
use crate::recording::{ITEMS_MAX, Record, Recording, WriteKind};
use crate::report::{Report, RunSummary};
use crate::schedule::{Schedule, Usage};
use crate::supervisor::{Exit, Programs};
use crate::verdict::final_state::{BacklogState, FinalState, Reader};
use crate::verdict::recovery::{default_settle_time, idle_producers, missing_consumers, missing_producers};
use crate::verdict::{
    BrokerVerdict, ProgramRun, account_notes, check_broker, check_program, moment, not_checked,
    stranded_elements,
};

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
/// Clients always run this long after the last fault, to show that commands succeed again.
const RECOVERY_TIME: Duration = Duration::from_secs(2);
/// Without `--settle`, even for a program that is still making progress.
const SETTLE_MAX: Duration = Duration::from_secs(600);
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Commands may still take effect this long after their client has gone.
const IN_FLIGHT_TIME: Duration = Duration::from_secs(1);

struct Run<'a> {
    arguments: &'a ChaosArguments,
    seed: u64,
    clock: Clock,
    cluster: Cluster,
    recording: Rc<RefCell<Recording>>,
    /// Part of the built-in load.
    queues: Option<Rc<Queues>>,
    programs: Programs,
    /// The exit that has ended the run.
    exit: Option<Exit>,
    is_settling: bool,
    /// Cancelled by the first signal, which ends the run early but with a verdict.
    interrupted: CancellationToken,
    requests: Requests,
    /// The `rivermark chaos stop` that waits for the verdict.
    stopper: Option<Caller>,
    faults: Vec<FaultSpan>,
    /// What Rivermark did wrong, apart from the history.
    problems: Vec<String>,
    /// What limits the verdict.
    notes: Vec<String>,
}

/// Returns the exit code.
pub async fn run(arguments: &ChaosArguments) -> Result<u8> {
    let interrupted = CancellationToken::new();
    let mut signals =
        [signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?, signal(SignalKind::hangup())?];
    let aborted = async {
        for _ in 0..2 {
            futures_util::future::select_all(signals.iter_mut().map(|signal| Box::pin(signal.recv()))).await;
            interrupted.cancel();
        }
    };
    tokio::select! {
        code = Box::pin(run_to_verdict(arguments, interrupted.clone())) => code,
        () = aborted => bail!("interrupted twice, so there is no verdict"),
    }
}

async fn run_to_verdict(arguments: &ChaosArguments, interrupted: CancellationToken) -> Result<u8> {
    // Each connection of the program takes two files here.
    let maximum = getrlimit(Resource::Nofile).maximum;
    let _ = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum });
    let seed = arguments.seed.unwrap_or_else(|| rand::random::<u32>().into());
    let clock = Clock::start();
    arguments.check()?;
    let requests = control::listen(arguments.port)?;
    let mut files = Files::prepare(arguments, seed)?;
    let recording = Rc::new(RefCell::new(Recording::new(
        arguments.unique.clone(),
        arguments.results.clone().map(|(_, field)| field),
    )));
    recording.borrow_mut().order_field.clone_from(&arguments.order_field);
    let cluster = Cluster::start(arguments, seed, files.directory(), Rc::clone(&recording), clock).await?;
    let addresses = cluster.http_addresses();
    say!("chaos: seed {seed}; nodes at {}; console at http://{}/", cluster.urls().join(","), addresses[0]);
    say!("chaos: ready");
    let mut run = Run {
        arguments,
        seed,
        clock,
        cluster,
        recording,
        queues: None,
        programs: Programs::default(),
        exit: None,
        is_settling: false,
        interrupted,
        requests,
        stopper: None,
        faults: Vec::new(),
        problems: Vec::new(),
        notes: Vec::new(),
    };
    let mut leaders = Vec::new();
    let settled = tokio::select! {
        settled = run.drive_clients() => settled,
        () = poll_leaders(&addresses, || clock.now_ns(), &mut leaders) => unreachable!("it polls until it is cancelled"),
    };
    let verdict = match settled {
        Ok(settled) => run.conclude(settled, leaders, &mut files).await,
        Err(error) => Err(error),
    };
    run.cluster.kill_all().await;
    if let Err(error) = &verdict {
        files.write_error(error);
    }
    // The port is free for the next run by the time that `stop` returns.
    run.requests.close().await;
    if let Some(stopper) = run.stopper {
        stopper.respond(verdict.as_ref().map(|(code, text)| (*code, text.as_str()))).await;
    }
    let (code, text) = verdict?;
    say!("\n{text}");
    Ok(code)
}

impl Run<'_> {
    /// Runs the clients through the faults and the recovery, and ends them.
    async fn drive_clients(&mut self) -> Result<Settled> {
        let arguments = self.arguments;
        let payload = arguments.payload.clone().unwrap_or_default();
        // Events of different feeds must differ.
        let feed = |(key, position): (&String, u64)| {
            Load::feed(
                self.cluster.client_proxies(),
                key.clone(),
                position * 1_000_000 + 1,
                payload.clone(),
                arguments.unique.clone(),
            )
        };
        let mut loads: Vec<Load> = arguments.feed.iter().zip(0..).map(feed).collect();
        if arguments.has_own_load() {
            loads.push(Load::workload(self.cluster.client_proxies(), self.seed));
            let (load, queues) = Load::queues(self.cluster.client_proxies(), self.seed, self.clock);
            loads.push(load);
            self.queues = Some(queues);
        }
        self.programs = Programs::start(arguments, &self.cluster)?;
        self.inject_faults().await?;
        self.heal().await;
        let ending_exit = self.exit.take();
        self.is_settling = true;
        let settled = self.settle().await;
        self.exit =
            self.exit.take().filter(|exit| !exit.status.success() || ending_exit.is_none()).or(ending_exit);
        self.programs.stop().await;
        if self.queues.is_some() {
            self.announce("draining the queues; a new leader holds their leases for 15 s");
        }
        for load in loads {
            // Other clients may have deleted its streams.
            match load.stop().await {
                Err(error) if self.recording.borrow().program_began_ns.is_none() => {
                    self.problems.push(format!("{error:#}"))
                }
                _ => {}
            }
        }
        self.cluster.disconnect_clients();
        Ok(settled)
    }

    fn announce(&self, event: impl std::fmt::Display) {
        say!("chaos: {:>5.1} s  {event}", seconds(self.clock.now_ns()));
    }
}

/// The part of a run with faults, which come from the schedule or from commands.
impl Run<'_> {
    /// Returns when the time is up or the run must end, possibly with faults still active.
    async fn inject_faults(&mut self) -> Result<()> {
        let arguments = self.arguments;
        let kinds = self.arguments.faults();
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
            let mut slots: Vec<_> =
                streams.into_iter().map(|stream| recording.streams[stream].slot()).collect();
            if slots.is_empty() {
                slots.extend(recording.values.keys().map(StreamKey::slot));
            }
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
        let mut used = Vec::new();
        let mut longest_ns = 0;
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
            let seconds = FIRST_COMMAND_TIMEOUT.as_secs();
            let url = &self.cluster.urls()[0];
            if hint_ns.take_if(|at_ns| *at_ns <= self.clock.now_ns()).is_some() {
                self.announce(format_args!(
                    "waiting up to {seconds} s for the first command on a stream or a value at {url}"
                ));
            }
            ensure!(
                self.clock.now_ns() < deadline_ns,
                "no command on a stream or a value has completed in {seconds} s. Clients must connect to REDIS_URL, which is {url}"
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
    fn can_continue(&mut self) -> bool {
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
        let name = fault.kind.to_string();
        let description = fault.kind.description();
        let injected_ns = self.clock.now_ns();
        let node = fault.node;
        let node_down_until_ns = None;
        let healed_ns = injected_ns;
        self.faults.push(FaultSpan { name, description, node, injected_ns, node_down_until_ns, healed_ns });
        let result = self.cluster.inject(fault).await;
        result.map_err(|error| self.problems.push(format!("{fault} failed: {error:#}"))).is_ok()
    }

    async fn heal(&mut self) {
        let active = self.cluster.active_faults().to_vec();
        let began_ns = self.clock.now_ns();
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

/// The part of a run after the last fault, in which consumers reconnect and claim what the faults left pending.
impl Run<'_> {
    async fn settle(&mut self) -> Settled {
        let began_ns = self.clock.now_ns();
        let healed_ns = self.faults.last().map_or(0, |fault| fault.healed_ns);
        let groups = self.groups().await.unwrap_or_default();
        let cursors: BTreeMap<_, _> =
            groups.iter().map(|(name, group)| (name.clone(), group.last_delivered)).collect();
        let ends =
            groups.into_iter().map(|(name, group)| (name, group.newest.max(group.last_delivered))).collect();
        let mut is_announced = false;
        let mut stuck = None;
        let mut progress = Duration::ZERO;
        while self.can_continue() {
            let waited = Duration::from_nanos(self.clock.now_ns() - began_ns);
            if waited >= RECOVERY_TIME
                && let Ok(oldest) = self.oldest_open(&ends).await
                && let Ok(stranded) = self.stranded(healed_ns).await
                && stuck.replace((oldest, stranded)).is_some_and(|before| stuck != Some(before))
            {
                progress = waited;
            }
            let timeout = self.arguments.settle.unwrap_or_else(|| {
                progress.saturating_add(default_settle_time(&self.recording.borrow())).min(SETTLE_MAX)
            });
            if waited >= timeout || (stuck == Some((Vec::new(), 0)) && self.are_all_back(healed_ns)) {
                return Settled { healed_ns, cursors, ends, is_complete: true };
            }
            if waited >= RECOVERY_TIME && !std::mem::replace(&mut is_announced, true) {
                let timeout = human_time(nanoseconds(timeout));
                self.announce(format_args!(
                    "waiting up to {timeout} for the program to reconnect and to acknowledge"
                ));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        // A program that has finished is answerable for what it left pending. One that was cut short is not.
        if self.exit.as_ref().is_some_and(|exit| exit.status.success()) {
            return Settled { healed_ns: self.clock.now_ns(), cursors, ends, is_complete: false };
        }
        if !cursors.is_empty() {
            self.notes
                .push("The run was cut short, so it does not show whether consumers recover.".to_owned());
        }
        Settled { healed_ns, cursors: BTreeMap::new(), ends: BTreeMap::new(), is_complete: false }
    }

    /// The ids of the jobs from the time of the faults: each group's oldest pending ones, and its cursor while some are undelivered.
    async fn oldest_open(&self, ends: &BTreeMap<GroupName, EntryId>) -> Result<Vec<EntryId>> {
        let oldest = |(name, group): (GroupName, BacklogState)| {
            let end = ends.get(&name).copied();
            let cursor =
                Some(group.last_delivered).filter(|cursor| Some(*cursor) < end.min(Some(group.newest)));
            group.oldest_pending.into_iter().filter(move |id| Some(*id) <= end).chain(cursor)
        };
        Ok(self.groups().await?.into_iter().flat_map(oldest).collect())
    }

    /// How many elements the program has yet to take back from the lists of its workers.
    async fn stranded(&self, healed_ns: u64) -> Result<usize> {
        let lists = self.recording.borrow().moves.in_doubt().map(|(list, _)| list.clone()).collect();
        let values = Reader::open(&self.cluster.client_proxies()[0]).await?.values(lists).await?;
        Ok(stranded_elements(&self.recording.borrow(), &values, healed_ns).len())
    }

    fn are_all_back(&self, healed_ns: u64) -> bool {
        let first_fault_ns = self.faults.first().map_or(0, |fault| fault.injected_ns);
        let recording = self.recording.borrow();
        missing_consumers(&recording, first_fault_ns, healed_ns).is_empty()
            && missing_producers(&recording, healed_ns).is_empty()
    }

    /// The groups of the streams from which the program consumes.
    async fn groups(&self) -> Result<BTreeMap<GroupName, BacklogState>> {
        let streams: Vec<(String, StreamKey)> = {
            let recording = self.recording.borrow();
            let of_groups = recording.of_program().filter(|record| record.operation.group().is_some());
            let names: BTreeSet<&str> = of_groups.map(|record| record.operation.key()).collect();
            names.into_iter().map(|name| (name.to_owned(), recording.streams[name].clone())).collect()
        };
        let mut reader = Reader::open(&self.cluster.client_proxies()[0]).await?;
        let mut found = BTreeMap::new();
        for (stream, key) in streams {
            let groups = reader.groups(&key).await?.into_iter();
            found.extend(groups.map(|group| ((stream.clone(), group.name.clone()), group)));
        }
        Ok(found)
    }
}

/// The end of a run: reads the final state, has both verdicts computed, and writes the report.
impl Run<'_> {
    /// Returns the exit code, and the verdict as text.
    async fn conclude(
        &mut self,
        settled: Settled,
        leaders: Vec<Leaders>,
        files: &mut Files,
    ) -> Result<(u8, String)> {
        let ended_ns = self.clock.now_ns();
        tokio::time::sleep(IN_FLIGHT_TIME).await;
        let state = match self.read_final_state().await {
            Ok(state) => state,
            // The cluster is known to be broken. The history can still be checked by itself.
            Err(_) if !self.problems.is_empty() => FinalState::default(),
            Err(error) => return Err(error.context("cannot read the final state")),
        };
        let observed_ns = self.clock.now_ns();
        self.cluster.kill_all().await;
        let mut recording = self.recording.take();
        if self.cluster.has_seen_restore() {
            recording.note_restore();
        }
        let has_program = recording.program_began_ns.is_some();
        let is_own_load = self.arguments.has_own_load() && !has_program && self.problems.is_empty();
        let healed =
            is_own_load.then(|| Healed { at_ns: settled.healed_ns, budget_ns: nanoseconds(REPLY_TIMEOUT) });
        let (mut broker, history) = check_broker(&recording, &state, observed_ns, healed)?;
        broker.problems.append(&mut self.problems);
        if is_own_load {
            // The workload is made for the oracle, so a check that it cannot finish needs investigating.
            broker.problems.extend_from_slice(&broker.oracle.undecided);
        }
        let queues = self.check_queues(&mut broker, has_program);
        let kept = files.keep_evidence(&history, &queues, !broker.has_passed())?;
        drop(history);
        let records: Vec<&Record> = if has_program {
            recording.of_program().chain(&recording.value_records).collect()
        } else {
            recording.records.iter().collect()
        };
        let invalid = self.reason_without_verdict(&recording).filter(|_| broker.has_passed());
        if let Some(reason) = invalid {
            bail!(reason);
        }
        self.notes.extend(account_notes(&state).filter(|_| has_program));
        self.add_notes(&recording, kept.as_deref());
        let summary = RunSummary {
            command: self.command_line(),
            seed: self.seed,
            nodes: self.arguments.nodes,
            ended_ns,
            has_program,
            faults: &self.faults,
            leaders: &leaders,
            notes: std::mem::take(&mut self.notes),
        };
        let report = Report::new(summary, &records, broker);
        Ok(publish(&self.judge_program(report, &recording, &state, settled, observed_ns), files))
    }

    fn judge_program(
        &self,
        mut report: Report,
        recording: &Recording,
        state: &FinalState,
        settled: Settled,
        observed_ns: u64,
    ) -> Report {
        let run = ProgramRun {
            faults: &self.faults,
            impacts: &report.impacts,
            healed_ns: settled.healed_ns,
            cursors: settled.cursors,
            ends: settled.ends,
            observed_ns,
            has_settled: settled.is_complete,
            has_schedule: !self.arguments.faults().is_empty(),
            has_kill_points: !self.arguments.faults().is_empty()
                && self.faults.iter().any(|it| it.name == FaultKind::KillProgram.to_string()),
            exits: &self.programs.exits,
            results: self.arguments.results.as_ref().map(|(stream, _)| stream.as_str()),
            dead_letters_max: self.arguments.max_dead,
            stall_ns_max: self.arguments.max_stall.map(nanoseconds),
        };
        if recording.program_began_ns.is_none() {
            return report;
        }
        let mut findings = check_program(recording, state, &run);
        let mut not_checked = not_checked(recording, state, &run);
        let is_shell_list =
            |word: &std::ffi::OsString| word.to_string_lossy().replace("&&", "").contains("& ");
        if self.arguments.program.iter().any(is_shell_list) {
            not_checked.push("whether the processes that the shell started with & kept running; give each its own --program".to_owned());
        }
        // A suite that has passed has its own expectations.
        let is_suite = self.exit.as_ref().is_some_and(|exit| exit.name.is_none() && exit.status.success());
        if is_suite && self.arguments.faults().is_empty() && self.arguments.max_dead.is_none() {
            let left = findings.extract_if(.., |finding| finding.is_about_unfinished_jobs());
            report.notes.extend(
                left.map(|finding| format!("{}. In a test suite, that is no finding.", finding.summary)),
            );
        }
        report.with_verdict(findings, not_checked, recording.error_replies.all())
    }

    /// Other clients may have changed the built-in queues, so they are checked only if there were none.
    fn check_queues(&self, broker: &mut BrokerVerdict, has_program: bool) -> Vec<Queue> {
        let queues = self.queues.as_ref().filter(|_| !has_program);
        queues.map(|queues| broker.check_queues(queues.recorded(), &self.faults)).unwrap_or_default()
    }

    fn add_notes(&mut self, recording: &Recording, kept: Option<&Path>) {
        self.notes.extend(self.cluster.stopped_from_outside().map(|node| {
            format!("Node {node} was stopped or killed from outside, and was started again. `rivermark chaos inject` keeps a node down.")
        }));
        let finished = self.programs.exits.iter().filter(|exit| exit.name.is_some() && exit.status.success());
        self.notes.extend(finished.map(|exit| {
            format!(
                "The {} exited with status 0 {}, and was not started again.",
                exit.program(),
                moment(exit.at_ns, &self.faults)
            )
        }));
        let idle = idle_producers(recording, self.faults.last().map_or(0, |fault| fault.healed_ns));
        if let Some((stream, at_ns)) = idle.first() {
            let others = if idle.len() > 1 { ", as they did to other streams" } else { "" };
            let when = moment(*at_ns, &self.faults);
            self.notes.push(format!(
                "Writes to {stream} stopped {when}{others}. If its producer had not finished, it has died."
            ));
        }
        let streams = recording.streams_without_unique_field();
        if let (Some(field), Some(first)) = (&recording.unique_field, streams.first()) {
            let others = if streams.len() > 1 { " and other streams" } else { "" };
            self.notes.push(format!("Entries of {first}{others} lack the field {field}, so only their retries with equal fields were looked for."));
        }
        self.notes.extend(
            kept.map(|path| format!("The nodes' data and logs, and the history, are in {}.", path.display())),
        );
    }

    /// Reads go through leaders, so reading through every node compares the routes to them. That is done only for the
    /// built-in load, because a program's streams may expire between two reads. `doctor` compares the replicas.
    async fn read_final_state(&mut self) -> Result<FinalState> {
        let streams = self.recording.borrow().streams.clone();
        let proxies = self.cluster.client_proxies();
        let mut state = Reader::open(&proxies[0]).await?.final_state(&streams).await?;
        for proxy in proxies[1..].iter().filter(|_| self.recording.borrow().program_began_ns.is_none()) {
            if Reader::open(proxy).await?.final_state(&streams).await? != state {
                self.problems.push(format!("nodes 1 and {} return different final states", proxy.node));
            }
        }
        let keys = self.recording.borrow().value_keys();
        state.values = Reader::open(&proxies[0]).await?.values(keys).await?;
        self.problems.extend(self.cluster.compare_replicas().await.err().map(|error| format!("{error:#}")));
        Ok(state)
    }

    /// A run that has tested nothing must not pass.
    fn reason_without_verdict(&self, recording: &Recording) -> Option<String> {
        let has_crashed = self.exit.as_ref().is_some_and(|exit| !exit.status.success());
        let is_without_faults = self.faults.is_empty() && !self.arguments.faults().is_empty();
        let is_used = |record: &Record| record.is_acknowledged_write() || record.entries_delivered() > 0;
        let reads_streams = recording
            .of_program()
            .any(|record| record.operation.group().is_some() || record.operation.may_wait());
        let is_refused = !self.arguments.faults().is_empty() && !recording.error_replies.crossings.is_empty();
        let uses_only_values = !reads_streams && !recording.value_keys().is_empty();
        match (&recording.unique_field, recording.program_began_ns) {
            _ if is_without_faults && self.interrupted.is_cancelled() => Some("interrupted before the first fault, so nothing was tested".to_owned()),
            (_, None) if self.arguments.has_own_load() => None,
            (_, None) => Some(format!(
                "{} no command on a stream or a value. Clients must connect to REDIS_URL, which was {}",
                self.exit.as_ref().map_or("clients sent".to_owned(), |exit| format!("the {} ended with {}, and sent", exit.program(), exit.status)),
                self.cluster.urls()[0]
            )),
            _ if has_crashed || (is_refused && !self.faults.is_empty()) => None,
            _ if !recording.of_program().any(is_used) && !uses_only_values => Some(
                "the program neither wrote nor received an entry, so nothing was tested. For a program that only consumes, add \
                 --feed STREAM, or start its producer too: --program worker='WORKER' -- PRODUCER"
                    .to_owned(),
            ),
            (Some(field), _) if recording.unique_values.is_empty() && !recording.field_names.is_empty() => {
                let fields: Vec<&str> = recording.field_names.iter().map(String::as_str).collect();
                Some(format!("no entry has the field `{field}` that --unique names; the program wrote {}", fields.join(", ")))
            }
            _ if is_without_faults && self.exit.is_some() => Some(
                "the program exited before the first fault, so nothing was tested: make it run until it gets SIGTERM".to_owned(),
            ),
            _ => None,
        }
    }

    /// The command that repeats this run's faults.
    fn command_line(&self) -> String {
        let mut words: Vec<_> = std::env::args_os().collect();
        words[0] = "rivermark".into();
        if self.arguments.seed.is_none() && !self.arguments.faults().is_empty() {
            words.splice(2..2, ["--seed".into(), self.seed.to_string().into()]);
        }
        command_line(&words)
    }
}

type GroupName = (String, String);

pub struct Settled {
    pub healed_ns: u64,
    /// The last id that each of the program's groups had delivered when the faults ended, by stream and group.
    pub cursors: BTreeMap<GroupName, EntryId>,
    /// The newest entry of each of those groups' streams at that time. The jobs up to it must get finished.
    pub ends: BTreeMap<GroupName, EntryId>,
    /// Whether the program ran until it had recovered, or until its time was up.
    pub is_complete: bool,
}

/// Writes the report's files. Returns the exit code, and the verdict as text even if a file cannot be written.
fn publish(report: &Report, files: &Files) -> (u8, String) {
    let (code, location) = match files.write(report) {
        Ok(location) => (u8::from(!report.has_passed()), location),
        Err(error) => {
            say_err!("rivermark: {error:#}");
            (COULD_NOT_RUN, String::new())
        }
    };
    (code, format!("{report}{location}").trim_end().to_owned())
}
