//! A run from start to verdict: start the cluster and the clients, inject faults, heal, let consumers recover, end the
//! clients, read the final state, and check it.

mod conclusion;
mod files;
mod injection;
mod settling;

use std::cell::RefCell;
use std::rc::Rc;

use anyhow::{Result, bail};
use rivermark_output::say;
use rivermark_workload::Queues;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;

use self::files::Files;
use self::settling::Settled;
use crate::arguments::ChaosArguments;
use crate::clock::{Clock, seconds};
use crate::cluster::Cluster;
use crate::cluster::status::poll_leaders;
use crate::control::{self, Caller, Requests};
use crate::fault::FaultSpan;
use crate::load::Load;
use crate::recording::Recording;
use crate::supervisor::{Exit, Programs};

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
    let (seed, clock) = (arguments.seed.unwrap_or_else(|| rand::random::<u32>().into()), Clock::start());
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
