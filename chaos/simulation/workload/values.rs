//! The clients of values, locks and pub/sub.

mod caller;
mod counters;
mod locks;
mod pops;
mod pubsub;
mod scripts;
mod sequences;
mod templates;

use std::cell::RefCell;
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;

use anyhow::Result;
use futures_util::future::{try_join, try_join_all, try_join5};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rivermark_checkers::pubsub::PubSub;
use rivermark_checkers::values::counters::{Counter, Increment, Total};
use rivermark_checkers::values::pops::{Remainder, WorkList};
use rivermark_checkers::values::sequences::View;
use rivermark_checkers::values::{Contents, Reply, Values};
use rivermark_types::versions;
use rivermark_workload::{Connection, Nodes, Recorder, Session};

use self::caller::Caller;

/// For each counter.
const COUNTING_CLIENTS: usize = 2;
const LOCKING_CLIENTS: usize = 3;
const SEQUENCE_CLIENTS: usize = 3;
/// For each work list.
const POPPING_CLIENTS: usize = 3;

pub struct ValueClients {
    recorder: Arc<Recorder>,
    nodes: Rc<dyn Nodes>,
    /// Hash tags that spread the keys over the shards.
    tags: Vec<String>,
    has_scripts: bool,
    /// Whether the cluster has had the version from the start in which messages are part of a commit.
    has_logged_messages: bool,
    /// The same for the version in which fields expire, and HyperLogLogs exist.
    has_field_expiry: bool,
    is_lock_a_field: bool,
    random: RefCell<StdRng>,
    values: RefCell<Values>,
    pubsub: RefCell<PubSub>,
}

impl ValueClients {
    pub fn new(
        recorder: Arc<Recorder>,
        nodes: Rc<dyn Nodes>,
        tags: Vec<String>,
        has_scripts: bool,
        version: u32,
        seed: u64,
    ) -> Self {
        let counter =
            |(number, tag)| Counter { key: format!("{tag}counter-{number}"), increments: Vec::new() };
        let counters = (0..counters::KINDS.len()).zip(tags.iter().cycle()).map(counter).collect();
        let work_list = |(number, tag)| WorkList {
            keys: [0, 1].map(|key| format!("{tag}work-{number}-{key}")),
            ..WorkList::default()
        };
        let count = if has_scripts { pops::KINDS.len() } else { 0 };
        let work_lists = (0..count).zip(tags.iter().cycle()).map(work_list).collect();
        let values = RefCell::new(Values { counters, work_lists, ..Values::default() });
        let random = RefCell::new(StdRng::seed_from_u64(seed));
        let has_logged_messages = has_scripts && version >= versions::LOGGED_MESSAGES;
        let has_field_expiry = has_scripts && version >= versions::FIELD_DEADLINES;
        Self {
            recorder,
            nodes,
            tags,
            has_scripts,
            has_logged_messages,
            has_field_expiry,
            is_lock_a_field: has_field_expiry && seed.count_ones().is_multiple_of(2),
            random,
            values,
            pubsub: RefCell::default(),
        }
    }

    /// # Errors
    /// If a command has got a reply that no fault explains.
    pub async fn run(&self, is_over: &dyn Fn() -> bool) -> Result<()> {
        let counting = (0..counters::KINDS.len() * COUNTING_CLIENTS)
            .map(|client| counters::run(self, client % counters::KINDS.len(), is_over));
        let locking = (0..LOCKING_CLIENTS).map(|client| locks::run(self, client, is_over));
        let others = (0..SEQUENCE_CLIENTS).map(|_| sequences::run(self, is_over));
        let work_lists = self.values.borrow().work_lists.len();
        let popping =
            (0..work_lists * POPPING_CLIENTS).map(|client| pops::run(self, client % work_lists, is_over));
        let publishing = (0..self.nodes.count()).map(|home| pubsub::publish(self, home, is_over));
        let subscribing = (1..=self.nodes.count()).map(|node| pubsub::subscribe(self, node, is_over));
        try_join5(
            try_join_all(counting),
            try_join_all(locking),
            try_join(try_join_all(others), try_join_all(popping)),
            try_join_all(publishing),
            try_join_all(subscribing),
        )
        .await
        .map(drop)
    }

    /// The keys of the counters, the sequences and the work lists.
    pub fn keys(&self) -> Vec<String> {
        let Values { counters, sequences, work_lists, .. } = &*self.values.borrow();
        let of_sequences = sequences.iter().flat_map(|sequence| &sequence.keys);
        let of_work_lists = work_lists.iter().flat_map(|list| &list.keys);
        counters
            .iter()
            .map(|counter| &counter.key)
            .chain(of_sequences)
            .chain(of_work_lists)
            .cloned()
            .collect()
    }

    /// Reads the [keys](Self::keys), or copies of them whose names have a prefix. Nobody may write to them meanwhile.
    ///
    /// # Errors
    /// If the cluster does not serve.
    pub async fn read(&self, connection: &mut Connection, prefix: &str) -> Result<Contents> {
        sequences::read(connection, &self.keys(), prefix).await
    }

    /// Records what all [keys](Self::keys) held at one moment within a span.
    pub fn add_view(&self, source: &'static str, span_ns: &Range<u64>, contents: &Contents) {
        let Values { counters, sequences, work_lists, .. } = &mut *self.values.borrow_mut();
        for (counter, kind) in counters.iter_mut().zip(&counters::KINDS) {
            let all = contents.get(&counter.key).map_or(&Reply::Nil, |summary| &summary.all);
            // No counter is negative, so the oracle reports one that holds no number.
            let answer = Some(Total { at_ns: span_ns.end, value: kind.total(all).unwrap_or(-1) });
            counter.increments.push(Increment { amount: 0, invoked_ns: span_ns.start, answer });
        }
        for list in work_lists {
            let held = list.keys.iter().filter_map(|key| contents.get(key));
            let elements = held.flat_map(|summary| pops::elements_in(&summary.all)).collect();
            list.remainders.push(Remainder { source, span_ns: span_ns.clone(), elements });
        }
        for sequence in sequences {
            let own = sequence.keys.iter().filter_map(|key| Some((key.clone(), contents.get(key)?.clone())));
            sequence.views.push(View { source, span_ns: span_ns.clone(), contents: own.collect() });
        }
    }

    /// Records the order in which messages were committed.
    ///
    /// # Errors
    /// If the cluster does not serve.
    pub async fn read_commits(&self, connection: &mut Connection) -> Result<()> {
        if self.has_logged_messages { pubsub::read_logs(self, connection).await } else { Ok(()) }
    }

    /// Checks that a message reaches every node of a cluster without faults, which disconnecting everybody would not do.
    ///
    /// # Errors
    /// Says what went wrong.
    pub async fn check_delivery(&self) -> Result<()> {
        pubsub::check_delivery(&*self.nodes).await
    }

    pub fn recorded(&self) -> (Values, PubSub) {
        (self.values.borrow().clone(), self.pubsub.borrow().clone())
    }

    fn caller(&self, home: Option<u64>) -> Caller {
        let mut random = StdRng::from_rng(&mut *self.random.borrow_mut());
        let home = home.unwrap_or_else(|| random.random_range(0..self.nodes.count()));
        Caller::new(Session::new(&self.recorder, Rc::clone(&self.nodes), home), random)
    }

    fn now_ns(&self) -> u64 {
        self.recorder.now_ns()
    }
}
