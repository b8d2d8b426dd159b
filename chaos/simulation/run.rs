//! One simulation, from its seed to its verdict.
//!
//! All nodes and all clients run in this thread, on simulated time. First the cluster is bootstrapped, then faults are
//! injected while clients work: those of a scenario and of a recovery, if the seed has them, and random ones. After that
//! everything is repaired, clients keep running for a while, and the final state is read. All other features run throughout.

mod copies;
mod driver;
mod ending;
mod probes;
mod programs;

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join4;
use rivermark_oracle::Observation;
use rivermark_oracle::queues::Queue;
use rivermark_types::versions::{PREVIOUS, WHOLE_REFUSALS};
use rivermark_workload::{Client, Nodes, Recorder, drain};
use tokio::task::{JoinHandle, JoinSet, spawn_local};

use crate::archiver::Order;
use crate::backup::Backups;
use crate::calls::{run_until, wait_until};
use crate::clients::{STREAMS, SimulatedNodes, WORKLOAD, take_failures};
use crate::cluster::{Machine, latest_topology, name};
use crate::features::{Feature, RunId};
use crate::history::HistoryTotals;
use crate::history::old_entries::OldEntries;
use crate::ledger::Ledger;
use crate::operator::ReplicaMover;
use crate::outcome::{Failure, FailureKind, Outcome};
use crate::plan::Plan;
use crate::queues::accounts::Audits;
use crate::queues::{self, SimulatedQueues};
use crate::resharding::scans::Scanner;
use crate::resharding::{Resharder, pipelines};
use crate::restore::Restorer;
use crate::scenario::Scenario;
use crate::trials::{Trials, refusals};
use crate::workload::values::ValueClients;
use crate::world::{CLIENTS, Requests, TOOLS, World, new_sim};
use crate::{fast_paths, fingerprint, idempotence, limits, slow_clients, upgrade, users, values};

/// Commands may still arrive this long after their client has given up.
const SETTLE_TIME: Duration = Duration::from_secs(1);

/// The stage of a run. The clients end the bootstrap, and the driver ends the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Bootstrap,
    Scenario(Scenario),
    Recovery,
    Faults,
    Repaired,
    Ending,
}

/// The state that the simulated programs share with the driver.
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
    /// Set in the runs that make copies of the cluster.
    ledger: OnceCell<Rc<Ledger>>,
    backups: OnceCell<Backups>,
    /// The names of the [`programs`] that have not ended.
    running: RefCell<BTreeSet<&'static str>>,
    archiver_order: Cell<Order>,
    is_standby_finishing: Cell<bool>,
    observation: RefCell<Option<Observation>>,
    /// Nodes that should be down at the end.
    down: RefCell<BTreeSet<u64>>,
    findings: RefCell<Vec<String>>,
}

impl Shared {
    fn are_faults_over(&self) -> bool {
        matches!(self.stage.get(), Stage::Repaired | Stage::Ending)
    }

    fn is_running(&self, program: &str) -> bool {
        self.running.borrow().contains(program)
    }

    fn restorer(&self) -> Restorer {
        let cluster_id = latest_topology(&self.machines).cluster_id().expect("the cluster has bootstrapped");
        Restorer { cluster_id, nodes: self.plan.spec.nodes }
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
        ledger: OnceCell::new(),
        backups: OnceCell::new(),
        running: RefCell::default(),
        archiver_order: Cell::default(),
        is_standby_finishing: Cell::new(false),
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
    programs::start(&mut world, &shared);
    let stuck = driver::drive(&mut world, &shared).err();
    let recorder = shared.recorder.take();
    let history = recorder.as_deref().map(Recorder::operations).unwrap_or_default();
    let mut trials = shared.trials.take().map(|trials| trials.recorded()).unwrap_or_default();
    let has_limits = plan.spec.has(Feature::TightDisk) || plan.spec.has(Feature::TightMemory);
    for trial in &mut trials {
        trial.may_be_full = world.has_filled_a_disk || has_limits;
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
        pairs: std::mem::take(&mut world.pairs),
        failure: None,
        fingerprint: fingerprint::value(),
    };
    outcome.failure = world
        .violation()
        .map(|what| Failure { kind: FailureKind::Safety, what })
        .or_else(|| stuck.map(|what| Failure { kind: FailureKind::Liveness, what }))
        .or_else(|| outcome.evaluate(&shared.findings.borrow()).err());
    outcome
}

/// Runs the usual clients, and then the final checks.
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
    let mut old_entries = OldEntries::new(shared.plan.spec, shared.plan.seed).await?;
    let resharder = Resharder::new(shared.plan.spec, shared.plan.seed).await?;
    let scanner = Scanner::new(Arc::clone(&recorder), shared.plan.spec, shared.plan.seed).await?;
    shared.scanner.replace(scanner.clone());
    let queues = start_queues(&shared, &recorder).await;
    prepare_copies(&shared, &recorder).await;
    // The failures so far are from the bootstrap.
    take_failures();
    let without_scenario =
        if shared.plan.spec.has(Feature::Recovery) { Stage::Recovery } else { Stage::Faults };
    shared.stage.set(shared.plan.scenario.map_or(without_scenario, Stage::Scenario));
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
    if let Some(ledger) = shared.ledger.get().cloned() {
        let is_over = is_over.clone();
        tasks.spawn_local(async move { _ = run_until(is_over, ledger.write()).await });
    }
    if let Some(scanner) = scanner {
        tasks.spawn_local(scanner.run(is_over));
    }
    tasks.spawn_local(run_operators(Rc::clone(&shared), mover, resharder, requests));
    let is_over = || shared.are_faults_over();
    let copying = idempotence::copy_streams(shared.plan.spec, is_over);
    let creating = users::create(nodes, is_over);
    let looping = fast_paths::run(nodes, is_over);
    let (created, copies, in_loops, ()) = join4(creating, copying, looping, old_entries.run(is_over)).await;
    while let Some(ended) = tasks.join_next().await {
        ended?;
    }
    wait_until(|| !shared.is_running(TOOLS)).await;
    tokio::time::sleep(SETTLE_TIME).await;
    limits::wait_until_lifted(&shared.machines).await?;
    if let Some(queues) = queues {
        let found = queues.await??;
        shared.findings.borrow_mut().extend(found);
    }
    shared.audits.settle().await?;
    let found = [
        users::check(nodes, &created).await?,
        idempotence::check(&copies).await?,
        old_entries.check().await?,
    ];
    shared.findings.borrow_mut().extend([in_loops, found.concat()].concat());
    if shared.plan.is_calm() {
        shared.findings.borrow_mut().extend(take_failures());
    }
    // The operator's connection is from before the faults.
    operator.drop_connection();
    for key in STREAMS {
        drain(&mut operator, key).await?;
    }
    ending::run_final_checks(&shared, &recorder, &trials).await
}

/// Creates the ledger, if the run makes copies of the cluster, and the list of backups.
async fn prepare_copies(shared: &Shared, recorder: &Arc<Recorder>) {
    let Plan { spec, seed, .. } = shared.plan;
    let makes_copies =
        [Feature::Backups, Feature::Archiver, Feature::Standby].iter().any(|feature| spec.has(*feature));
    // An older cluster lacks the commands of the ledger.
    if makes_copies && spec.version >= PREVIOUS {
        let ledger = Ledger::create(spec.nodes).await;
        shared.ledger.get_or_init(|| Rc::new(ledger));
    }
    if spec.has(Feature::Backups) {
        let ledger = shared.ledger.get().cloned();
        shared.backups.get_or_init(|| Backups::new(Arc::clone(recorder), shared.restorer(), ledger, seed));
    }
}

fn start_values(shared: &Rc<Shared>, recorder: &Arc<Recorder>, tasks: &mut JoinSet<()>) {
    let Some(clients) = values::clients(recorder, shared.plan.spec, shared.plan.seed) else { return };
    shared.values.replace(Some(Rc::clone(&clients)));
    let mixing = Rc::clone(shared);
    tasks.spawn_local(async move {
        let found = fast_paths::pipelines::run(mixing.plan.spec.nodes, || mixing.are_faults_over()).await;
        mixing.findings.borrow_mut().extend(found);
    });
    let lagging = Rc::clone(shared);
    tasks.spawn_local(async move {
        let found = slow_clients::run(lagging.plan.spec.nodes, || lagging.are_faults_over()).await;
        lagging.findings.borrow_mut().extend(found);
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

/// Changes the cluster until the faults end. It must then finish its upgrade, get back to all its nodes, and reach a last number
/// of shards.
async fn run_operators(
    shared: Rc<Shared>,
    mut mover: ReplicaMover,
    mut resharder: Option<Resharder>,
    requests: Rc<Requests>,
) {
    let moving = async {
        loop {
            match shared.stage.get() {
                Stage::Scenario(Scenario::InterruptedGoal) => mover.scale_on_request(&requests.scale).await,
                Stage::Scenario(scenario) if !scenario.has_moves() => tokio::time::sleep(SETTLE_TIME).await,
                Stage::Recovery => tokio::time::sleep(SETTLE_TIME).await,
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
                Stage::Recovery => resharder.serve(&requests.resharding).await,
                Stage::Scenario(_) | Stage::Faults => resharder.step().await,
                _ => break,
            }
        }
    };
    let writing = pipelines::run(&shared.machines, || {
        !shared.plan.spec.has(Feature::Reshard) || shared.are_faults_over()
    });
    let upgrading = upgrade::finish(&shared.machines, || shared.are_faults_over());
    let ((), (), of_writes, of_upgrade) = join4(moving, resharding, writing, upgrading).await;
    shared.findings.borrow_mut().extend(of_writes.into_iter().chain(of_upgrade));
    let found = mover.restore().await;
    shared.findings.borrow_mut().extend(found);
    if let Some(resharder) = resharder {
        let found = resharder.finish(&shared.machines).await.err();
        shared.findings.borrow_mut().extend(found);
    }
}
