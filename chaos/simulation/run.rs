//! One simulation, from its seed to its verdict.
//!
//! All nodes and all clients run in this thread, on simulated time. First the cluster is bootstrapped, then faults are
//! injected while clients work: those of a scenario, if the seed has one, and random ones. After that everything is
//! repaired, clients keep running for a while, and the final state is read.

mod ending;
mod probes;

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join3, join4};
use rivermark_oracle::Observation;
use rivermark_oracle::queues::Queue;
use rivermark_types::versions::WHOLE_REFUSALS;
use rivermark_workload::{Client, Nodes, Recorder, drain};
use tokio::task::{JoinHandle, JoinSet, spawn_local};

use crate::backup::Backups;
use crate::clients::{STREAMS, SimulatedNodes, WORKLOAD, take_failures};
use crate::cluster::{Machine, name};
use crate::features::{Feature, RunId};
use crate::history::archive::Archive;
use crate::history::{HistoryTotals, erasure};
use crate::nemesis::Nemesis;
use crate::operator::ReplicaMover;
use crate::outcome::{Failure, FailureKind, Outcome};
use crate::plan::Plan;
use crate::queues::accounts::Audits;
use crate::queues::{self, SimulatedQueues};
use crate::resharding::scans::Scanner;
use crate::resharding::{Resharder, pipelines};
use crate::scenario::Scenario;
use crate::trials::{Trials, refusals};
use crate::workload::values::ValueClients;
use crate::world::{CLIENTS, Requests, World, new_sim};
use crate::{fast_paths, fingerprint, idempotence, upgrade, users, values};

/// How long a new cluster may take until it serves.
const BOOTSTRAP_TIMEOUT: Duration = Duration::from_secs(30);
/// How long clients keep running after the last repair, to show that every command gets a reply again.
const RECOVERY_PERIOD: Duration = Duration::from_secs(3);
/// Clients notice that a node has died when they next use their connection to it. They use each more often
/// than this.
const DETECTION_DELAY: Duration = Duration::from_millis(500);
/// Commands may still arrive this long after their client has given up.
const SETTLE_TIME: Duration = Duration::from_secs(1);
/// How long it may take to stop clients, drain groups and read the final state.
const FINISH_TIMEOUT: Duration = Duration::from_secs(180);

/// The stage of a run. Both the clients and the nemesis advance it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Bootstrap,
    Scenario(Scenario),
    Faults,
    Recovery,
    Ending,
}

/// The state that the clients' program shares with the driver.
struct Shared {
    plan: Plan,
    machines: Vec<Arc<Machine>>,
    stage: Cell<Stage>,
    /// When everything was repaired and clients had noticed it, on the history's clock.
    healed_ns: Cell<u64>,
    recorder: RefCell<Option<Arc<Recorder>>>,
    /// When the history began, on the simulation's clock.
    history_began: Cell<Duration>,
    trials: RefCell<Option<Rc<Trials>>>,
    queues: RefCell<Option<Rc<SimulatedQueues>>>,
    audits: Audits,
    scanner: RefCell<Option<Rc<Scanner>>>,
    values: RefCell<Option<Rc<ValueClients>>>,
    observation: RefCell<Option<Observation>>,
    /// Nodes that should be down at the end.
    down: RefCell<BTreeSet<u64>>,
    findings: RefCell<Vec<String>>,
}

impl Shared {
    fn are_faults_over(&self) -> bool {
        matches!(self.stage.get(), Stage::Recovery | Stage::Ending)
    }

    fn recorded_queues(&self) -> Vec<Queue> {
        self.queues.borrow().as_ref().map(|queues| queues.recorded()).unwrap_or_default()
    }
}

/// Runs the simulation that a seed describes.
pub fn simulate(id: RunId, prepare: impl Fn(&Machine)) -> Outcome {
    let seed = id.seed;
    let plan = Plan::new(id);
    let shared = Rc::new(Shared {
        plan,
        machines: (1..=plan.spec.nodes).map(|id| Machine::new(id, plan.spec)).collect(),
        stage: Cell::new(Stage::Bootstrap),
        healed_ns: Cell::new(0),
        recorder: RefCell::default(),
        history_began: Cell::default(),
        trials: RefCell::default(),
        queues: RefCell::default(),
        audits: Audits::default(),
        scanner: RefCell::default(),
        values: RefCell::default(),
        observation: RefCell::default(),
        down: RefCell::default(),
        findings: RefCell::default(),
    });
    let mut sim = new_sim(seed, plan.latency_max);
    for machine in &shared.machines {
        prepare(machine);
        let machine = Arc::clone(machine);
        sim.host(name(machine.id), move || Arc::clone(&machine).run());
    }
    let mut world = World::new(sim, seed, shared.machines.clone(), plan.latency_max);
    world.sim.client(CLIENTS, clients(Rc::clone(&shared), Rc::clone(&world.requests)));
    let stuck = drive(&mut world, &shared).err();
    let recorder = shared.recorder.take();
    let history = recorder.as_deref().map(Recorder::operations).unwrap_or_default();
    let mut trials = shared.trials.take().map(|trials| trials.recorded()).unwrap_or_default();
    for trial in &mut trials {
        trial.may_be_full = world.has_filled_a_disk;
    }
    let queues = shared.recorded_queues();
    let observation = shared.observation.take();
    for text in
        world.fault_log().iter().chain(&history.events.iter().map(|e| format!("{e:?}")).collect::<Vec<_>>())
    {
        fingerprint::note(text.as_bytes());
    }
    let mut totals = HistoryTotals::default();
    for machine in &world.machines {
        totals += machine.history.lock().totals();
    }
    let mut outcome = Outcome {
        seed,
        spec: plan.spec,
        simulated: world.now(),
        faults: world.fault_log().to_vec(),
        recorder,
        history,
        trials,
        queues,
        audits: shared.audits.recorded(),
        scans: shared.scanner.take().map(|scanner| scanner.recorded()).unwrap_or_default(),
        values: shared.values.take().map(|clients| clients.recorded()),
        availability: world.requests.availability.take(),
        migrations: world.migration_log.switched(),
        observation,
        totals,
        failure: None,
        fingerprint: fingerprint::value(),
    };
    outcome.failure = world
        .machines
        .iter()
        .find_map(|machine| machine.violation())
        .map(|what| Failure { kind: FailureKind::Safety, what })
        .or_else(|| stuck.map(|what| Failure { kind: FailureKind::Liveness, what }))
        .or_else(|| outcome.evaluate(&shared.findings.borrow()).err());
    outcome
}

/// Steps the simulation until the clients are done.
fn drive(world: &mut World, shared: &Shared) -> Result<(), String> {
    let mut nemesis = Nemesis::default();
    let mut since = Duration::ZERO;
    loop {
        let before = shared.stage.get();
        if world.step()? {
            return Ok(());
        }
        if shared.stage.get() != before {
            since = world.now();
        }
        let lasted = world.now() - since;
        world.supervise();
        match shared.stage.get() {
            Stage::Bootstrap if lasted > BOOTSTRAP_TIMEOUT => {
                return Err("timed out waiting for the cluster to bootstrap".to_owned());
            }
            Stage::Bootstrap => {}
            Stage::Scenario(scenario) => {
                scenario.run(world, shared.plan.spec, shared.plan.seed)?;
                shared.stage.set(Stage::Faults);
                since = world.now();
            }
            Stage::Faults if lasted < shared.plan.faults_for && shared.plan.is_calm() => {}
            Stage::Faults if lasted < shared.plan.faults_for => nemesis.inject(world),
            Stage::Faults => {
                world.heal();
                let noticed = world.now() + DETECTION_DELAY;
                shared.healed_ns.set(noticed.saturating_sub(shared.history_began.get()).as_nanos() as u64);
                shared.stage.set(Stage::Recovery);
                since = world.now();
            }
            Stage::Recovery if lasted < RECOVERY_PERIOD => {}
            Stage::Recovery => {
                shared.stage.set(Stage::Ending);
                since = world.now();
            }
            Stage::Ending if lasted > FINISH_TIMEOUT => {
                return Err(
                    "timed out waiting for clients to finish after all faults were repaired".to_owned()
                );
            }
            Stage::Ending => world.hold_down(&shared.down.borrow()),
        }
    }
}

/// The program in which all clients run.
async fn clients(shared: Rc<Shared>, requests: Rc<Requests>) -> turmoil::Result {
    shared.history_began.set(turmoil::sim_elapsed().unwrap_or_default());
    let recorder = Arc::new(Recorder::in_memory());
    shared.recorder.replace(Some(Arc::clone(&recorder)));
    let nodes = shared.plan.spec.nodes;
    let network: Rc<dyn Nodes> = Rc::new(SimulatedNodes(nodes));
    let mut operator = Client::new(Arc::clone(&recorder), Rc::clone(&network), 0);
    WORKLOAD.prepare(&mut operator).await?;
    let block_entries = shared.plan.spec.history.block_entries.to_string();
    operator.configure(&["CONFIG", "SET", "stream-node-max-entries", &block_entries]).await?;
    let mover = ReplicaMover::new(shared.plan.spec, shared.plan.seed).await?;
    let trials = Rc::new(Trials::new(Arc::clone(&recorder), shared.plan.spec, shared.plan.seed).await?);
    shared.trials.replace(Some(Rc::clone(&trials)));
    let backups = Backups::new(Arc::clone(&recorder), shared.plan.spec, shared.plan.seed).await?;
    let mut archive = Archive::new(shared.plan.spec, shared.plan.seed).await?;
    let resharder = Resharder::new(shared.plan.spec, shared.plan.seed).await?;
    let scanner = Scanner::new(Arc::clone(&recorder), shared.plan.spec, shared.plan.seed).await?;
    shared.scanner.replace(scanner.clone());
    let queues = start_queues(&shared, &recorder).await;
    // The failures so far are from the bootstrap.
    take_failures();
    shared.stage.set(shared.plan.scenario.map_or(Stage::Faults, Stage::Scenario));
    let mut tasks = JoinSet::new();
    for mut actor in WORKLOAD.actors(&recorder, &network, shared.plan.seed) {
        let shared = Rc::clone(&shared);
        tasks.spawn_local(async move {
            while shared.stage.get() != Stage::Ending {
                actor.step().await;
            }
        });
    }
    tasks.spawn_local(probes::run(Rc::clone(&shared), Arc::clone(&recorder), Rc::clone(&requests)));
    start_values(&shared, &recorder, &mut tasks);
    let watching = Rc::clone(&shared);
    let is_over = move || watching.are_faults_over();
    tasks.spawn_local(Rc::clone(&trials).run(is_over.clone()));
    if let Some(backups) = backups.clone() {
        tasks.spawn_local(backups.run(is_over.clone()));
    }
    if shared.plan.spec.has(Feature::Erasure) {
        tasks.spawn_local(erasure::run(shared.plan.spec, is_over.clone()));
    }
    if let Some(scanner) = scanner {
        tasks.spawn_local(scanner.run(is_over));
    }
    tasks.spawn_local(run_operators(Rc::clone(&shared), mover, resharder, requests));
    let is_over = || shared.are_faults_over();
    let copying = idempotence::copy_streams(shared.plan.spec, is_over);
    let creating = users::create(nodes, is_over);
    let looping = fast_paths::run(nodes, is_over);
    let (created, copies, in_loops, ()) = join4(creating, copying, looping, archive.run(is_over)).await;
    while let Some(ended) = tasks.join_next().await {
        ended?;
    }
    tokio::time::sleep(SETTLE_TIME).await;
    if let Some(queues) = queues {
        let found = queues.await??;
        shared.findings.borrow_mut().extend(found);
    }
    shared.audits.settle().await?;
    let found =
        [users::check(nodes, &created).await?, idempotence::check(&copies).await?, archive.check().await?];
    shared.findings.borrow_mut().extend([in_loops, found.concat()].concat());
    if shared.plan.is_calm() {
        shared.findings.borrow_mut().extend(take_failures());
    }
    // The operator's connection is from before the faults.
    operator.drop_connection();
    for key in STREAMS {
        drain(&mut operator, key).await?;
    }
    ending::run_final_checks(&shared, &recorder, &trials, backups.as_deref()).await
}

fn start_values(shared: &Rc<Shared>, recorder: &Arc<Recorder>, tasks: &mut JoinSet<()>) {
    let Some(clients) = values::clients(recorder, shared.plan.spec, shared.plan.seed) else { return };
    shared.values.replace(Some(Rc::clone(&clients)));
    let mixing = Rc::clone(shared);
    tasks.spawn_local(async move {
        let found = fast_paths::pipelines::run(mixing.plan.spec.nodes, || mixing.are_faults_over()).await;
        mixing.findings.borrow_mut().extend(found);
    });
    if shared.plan.spec.version >= WHOLE_REFUSALS {
        let shared = Rc::clone(shared);
        tasks.spawn_local(async move {
            let found = refusals::run(shared.plan.spec, || shared.are_faults_over()).await;
            shared.findings.borrow_mut().extend(found);
        });
    }
    let shared = Rc::clone(shared);
    tasks.spawn_local(async move {
        let found = values::run(&clients, &shared.machines, &|| shared.stage.get() == Stage::Ending).await;
        shared.findings.borrow_mut().extend(found);
    });
}

/// Starts the audits and queues that the seed has, and lets them work for a while. The queues' task ends once they are drained.
async fn start_queues(
    shared: &Rc<Shared>,
    recorder: &Arc<Recorder>,
) -> Option<JoinHandle<anyhow::Result<Vec<String>>>> {
    let Plan { spec, seed, .. } = shared.plan;
    let shared = Rc::clone(shared);
    let watching = Rc::clone(&shared);
    shared.audits.start(recorder, spec, seed, move || watching.stage.get() == Stage::Ending).await;
    let queues = spec.has(Feature::Queues).then(|| Rc::new(SimulatedQueues::new(recorder, spec, seed)))?;
    shared.queues.replace(Some(Rc::clone(&queues)));
    let task =
        spawn_local(
            async move { queues.run(&shared.machines, || shared.stage.get() == Stage::Ending).await },
        );
    tokio::time::sleep(queues::CALM_PERIOD).await;
    Some(task)
}

/// Changes the cluster until the faults end. It must then get back to all its nodes, and reach a last number of shards.
async fn run_operators(
    shared: Rc<Shared>,
    mut mover: ReplicaMover,
    mut resharder: Option<Resharder>,
    requests: Rc<Requests>,
) {
    let moving = async {
        if let Some(Scenario::Upgrade | Scenario::OldCluster) = shared.plan.scenario {
            upgrade::finish(shared.machines.clone()).await;
        }
        loop {
            match shared.stage.get() {
                Stage::Scenario(Scenario::InterruptedGoal) => mover.scale_on_request(&requests.scale).await,
                Stage::Scenario(scenario) if !scenario.has_moves() => tokio::time::sleep(SETTLE_TIME).await,
                Stage::Scenario(_) | Stage::Faults => mover.step().await,
                _ => break,
            }
        }
    };
    let resharding = async {
        while let Some(resharder) = &mut resharder {
            match shared.stage.get() {
                Stage::Scenario(scenario) if !scenario.has_random_resharding() => {
                    resharder.serve(&requests.resharding).await;
                }
                Stage::Scenario(_) | Stage::Faults => resharder.step().await,
                _ => break,
            }
        }
    };
    let writing = pipelines::run(&shared.machines, || {
        !shared.plan.spec.has(Feature::Reshard) || shared.are_faults_over()
    });
    let ((), (), found) = join3(moving, resharding, writing).await;
    shared.findings.borrow_mut().extend(found);
    let found = mover.restore().await;
    shared.findings.borrow_mut().extend(found);
    if let Some(resharder) = resharder {
        let found = resharder.finish(&shared.machines).await.err();
        shared.findings.borrow_mut().extend(found);
    }
}
