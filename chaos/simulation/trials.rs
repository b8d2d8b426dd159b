//! Trials: short bursts of concurrent commands on fresh keys, which run beside the clients of the long-lived streams.
//!
//! Each trial is checked by itself (`rivermark_checkers::keyspace`), so a command of unknown outcome leaves only the keys of
//! its own trial in doubt. Those keys are never used again, and are read once more at the end.

mod plans;
pub mod refusals;
mod session;
mod wire;

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, bail};
use futures_util::future::join_all;
use rand::rngs::StdRng;
use rand::seq::IteratorRandom;
use rand::{RngExt, SeedableRng};
use rivermark_checkers::keyspace::{Action, Command, Key, Layout, Outcome, PipelineOrder, Trial};
use rivermark_cluster::{Topology, assign_slots};
use rivermark_tests::Reply as Wire;
use rivermark_types::Slot;
use rivermark_workload::Recorder;
use tokio::task::JoinSet;
use tokio::time::sleep;

use self::plans::{Plan, Script, TrialKind};
use self::session::{Context, TrialClient};
use self::wire::Names;
use crate::clients::{STREAMS, connect};
use crate::cluster::ClusterSpec;
use crate::features::Feature;
use crate::final_checks::ask;

/// The longest pause between the starts of two trials.
const START_MS_MAX: u64 = 900;
/// Trials start at their own pace, so that some are ready to act while others wait for a shard. This limits how many.
const CONCURRENT_MAX: usize = 16;
/// The longest pause between a trial's setup and its scripts, in which a fault may begin.
const DELAY_MS_MAX: u64 = 1_200;
/// Database 0 is shared with the long-lived streams, and the scenario `teams` has the next two.
const PRIVATE_DATABASES: std::ops::RangeInclusive<u8> = 3..=15;
/// How often the keys of a trial are read at the end before the cluster counts as stuck.
const FINAL_READS_MAX: u32 = 10;
const FINAL_READ_PAUSE: Duration = Duration::from_millis(200);
/// In a cluster that is resharded, trials choose from this many hash tags, which are spread over the slots.
pub const CHANGING_TAGS: u32 = 7;

/// All trials of a run.
pub struct Trials {
    recorder: Arc<Recorder>,
    spec: ClusterSpec,
    /// The DUMP that RESTORE sends.
    dump: Rc<[u8]>,
    random: RefCell<StdRng>,
    /// Whether a stream of several chunks still has to be moved. One per run is enough.
    wants_large: Cell<bool>,
    /// Databases that are empty, and that no command is in flight to.
    free_databases: RefCell<Vec<u8>>,
    started: RefCell<Vec<Rc<Context>>>,
    /// Trials whose final state is not known yet.
    unsettled: RefCell<Vec<Rc<Context>>>,
    /// Trials whose keys were left to expire.
    expiring: RefCell<Vec<Rc<Context>>>,
}

/// A hash tag whose slot belongs to the given stream shard, counted from 0, in a new cluster with this many.
pub fn hash_tag(shard: u32, shards: u32) -> String {
    let slots = assign_slots(shard, shards);
    hash_tag_where(|slot| slots.contains(slot))
}

/// A hash tag for each shard that has slots.
pub fn hash_tags(topology: &Topology) -> Vec<String> {
    topology.slot_owners().map(|shard| hash_tag_where(|slot| shard.slots.contains(slot))).collect()
}

pub fn hash_tag_where(is_wanted: impl Fn(Slot) -> bool) -> String {
    let tag = (0u32..).map(|number| number.to_string()).find(|tag| is_wanted(Slot::of(tag.as_bytes())));
    format!("{{{}}}", tag.expect("the shard has slots"))
}

impl Trials {
    /// # Errors
    /// If the first node does not serve.
    pub async fn new(recorder: Arc<Recorder>, spec: ClusterSpec, seed: u64) -> Result<Self> {
        let mut connection = connect(1).await?;
        ask(&mut connection, &["XADD", "template", "0-1", "payload", "0"]).await?;
        let Wire::Bulk(dump) = ask(&mut connection, &["DUMP", "template"]).await? else {
            bail!("DUMP returned no payload");
        };
        if spec.pipeline_order != PipelineOrder::Default {
            let order = format!("{:?}", spec.pipeline_order);
            ask(&mut connection, &["CONFIG", "SET", "pipeline-order", &order]).await?;
            // The other nodes learn of a setting a moment later.
            sleep(FINAL_READ_PAUSE).await;
        }
        Ok(Self {
            recorder,
            spec,
            dump: dump.into(),
            wants_large: Cell::new(spec.has(Feature::LargeMove)),
            random: RefCell::new(StdRng::seed_from_u64(seed.rotate_left(29))),
            free_databases: RefCell::new(PRIVATE_DATABASES.collect()),
            started: RefCell::default(),
            unsettled: RefCell::default(),
            expiring: RefCell::default(),
        })
    }

    /// Starts trials of each kind in turn until `is_over`, and waits for them.
    pub async fn run(self: Rc<Self>, is_over: impl Fn() -> bool) {
        let mut running = JoinSet::new();
        let first = self.random.borrow_mut().random_range(0..TrialKind::ALL.len());
        let mut kinds = TrialKind::ALL.into_iter().cycle().skip(first);
        while !is_over() {
            while running.try_join_next().is_some() {}
            if running.len() < CONCURRENT_MAX
                && let Some(kind) = kinds.next()
            {
                let trials = Rc::clone(&self);
                running.spawn_local(async move { trials.run_one(kind).await });
            }
            self.pause(START_MS_MAX).await;
        }
        running.join_all().await;
    }

    async fn run_one(&self, kind: TrialKind) {
        let database = kind.needs_database().then(|| self.free_databases.borrow_mut().pop()).flatten();
        let kind = match kind {
            _ if kind.needs_database() && database.is_none() => TrialKind::Move,
            TrialKind::Move if self.wants_large.take() => TrialKind::LargeMove,
            _ => kind,
        };
        let context = self.run_plan(kind, database.unwrap_or(0)).await;
        let is_settled = self.read_keys(&context).await && !context.has_unknown_writes();
        // A large stream that stayed would slow down every snapshot for the rest of the run.
        if !is_settled && kind != TrialKind::LargeMove {
            return self.unsettled.borrow_mut().push(context);
        }
        if matches!(kind, TrialKind::Pipeline | TrialKind::Mixed) {
            let will_expire = self.session(&context).expire_keys().await;
            return self.expiring.borrow_mut().extend(will_expire.then_some(context));
        }
        let is_deleted = self.session(&context).delete_keys().await;
        self.free_databases.borrow_mut().extend(database.filter(|_| is_deleted));
    }

    async fn run_plan(&self, kind: TrialKind, database: u8) -> Rc<Context> {
        let (layout, tags) = self.choose_tags();
        let shards = tags.len() as u32;
        let pipeline_order = self.spec.pipeline_order;
        let Plan { keys, setup, scripts } = plans::plan(kind, shards, layout, &mut self.random.borrow_mut());
        let number = self.started.borrow().len();
        let name = format!("{number} ({kind:?}, database {database}, hash tags {})", tags.concat());
        let trial = Trial { name, shards, layout, pipeline_order, ..Trial::default() };
        let names = Names::new(number, &keys, &tags, Rc::clone(&self.dump));
        let context = Rc::new(Context::new(trial, names, database, Arc::clone(&self.recorder)));
        self.started.borrow_mut().push(Rc::clone(&context));
        join_all(setup.into_iter().map(|script| self.run_script(&context, script))).await;
        self.pause(DELAY_MS_MAX).await;
        join_all(scripts.into_iter().map(|script| self.run_script(&context, script))).await;
        context
    }

    /// Chooses the hash tags of a trial. With two tags, the first and the last of a trial's keys stay together through every migration.
    fn choose_tags(&self) -> (Layout, Vec<String>) {
        let shards = self.spec.shards;
        let is_resharded = self.spec.has(Feature::Reshard);
        if !is_resharded {
            return (Layout::Fixed, (0..shards).map(|shard| hash_tag(shard, shards)).collect());
        }
        let random = &mut *self.random.borrow_mut();
        let count = random.random_range(2..=3);
        let chosen = (0..CHANGING_TAGS).sample(random, count);
        (Layout::Changing, chosen.into_iter().map(|number| hash_tag(number, CHANGING_TAGS)).collect())
    }

    async fn run_script(&self, context: &Context, script: Script) {
        let mut session = self.session(context);
        for pipeline in script.pipelines {
            self.pause(script.pause_ms_max).await;
            if context.is_too_uncertain() {
                return;
            }
            session.send(&pipeline).await;
        }
    }

    /// Reads the checked state of each key. Returns whether every read got a reply.
    async fn read_keys(&self, context: &Context) -> bool {
        let reads = |key: Key| {
            [Action::Xrange, Action::Xpending, Action::Pttl].map(|read| Command::Stream(key, read))
        };
        let pipeline: Vec<Command> = context.names.keys().flat_map(reads).collect();
        let outcomes = self.session(context).send(&pipeline).await;
        !outcomes.is_empty() && outcomes.iter().all(|outcome| matches!(outcome, Outcome::Reply(_)))
    }

    /// Reads the keys that faults left in doubt. All faults must have been repaired some seconds ago.
    ///
    /// # Errors
    /// If they cannot be read.
    pub async fn settle(&self) -> Result<()> {
        let settling = |context: Rc<Context>| async move {
            context.mark_settled();
            for _ in 0..FINAL_READS_MAX {
                if self.read_keys(&context).await {
                    return Ok(());
                }
                sleep(FINAL_READ_PAUSE).await;
            }
            bail!("cannot read the keys of trial {}", context.trial().name)
        };
        join_all(self.unsettled.take().into_iter().map(settling)).await.into_iter().collect()
    }

    /// Returns a finding if a key outlives its deadline. All clocks must have been correct for longer than the greatest
    /// skew.
    ///
    /// # Errors
    /// If the cluster does not serve.
    pub async fn check_expiry(&self) -> Result<Option<String>> {
        let mut connection = connect(1).await?;
        for context in self.expiring.take() {
            let exists = context.names.words(&Command::Exists(context.names.keys().collect()));
            match connection.command(&exists).await? {
                Wire::Integer(0) => {}
                Wire::Integer(_) => {
                    return Ok(Some(format!("a key of trial {} has not expired", context.trial().name)));
                }
                other => bail!("EXISTS: {other:?}"),
            }
        }
        Ok(None)
    }

    /// Runs a trial with FLUSHALL, which must come after everything else. Returns a finding if a long-lived stream
    /// survives it.
    ///
    /// # Errors
    /// If the cluster does not serve.
    pub async fn flush_all(&self) -> Result<Option<String>> {
        let context = self.run_plan(TrialKind::FlushAll, 0).await;
        self.read_keys(&context).await;
        let is_flushed = context.trial().requests.iter().any(|request| {
            request.command == Command::Flushall && matches!(request.outcome, Outcome::Reply(_))
        });
        if !is_flushed {
            return Ok(None);
        }
        let left = ask(&mut connect(1).await?, &[&["EXISTS"], STREAMS].concat()).await?;
        Ok((left != Wire::Integer(0)).then(|| format!("after FLUSHALL, EXISTS of {STREAMS:?} is {left:?}")))
    }

    /// The requests and outcomes of all trials so far.
    pub fn recorded(&self) -> Vec<Trial> {
        self.started.borrow().iter().map(|context| context.trial()).collect()
    }

    fn session<'a>(&self, context: &'a Context) -> TrialClient<'a> {
        let home = self.random.borrow_mut().random_range(0..self.spec.nodes);
        TrialClient::new(context, self.spec.nodes, home)
    }

    async fn pause(&self, ms_max: u64) {
        let ms = self.random.borrow_mut().random_range(0..=ms_max);
        sleep(Duration::from_millis(ms)).await;
    }
}
