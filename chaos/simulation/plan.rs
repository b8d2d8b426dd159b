//! What a seed decides before its run starts.

use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rivermark_oracle::keyspace::PipelineOrder;

use crate::cluster::ClusterSpec;
use crate::disk::slow;
use crate::history::{HistorySizes, erasure, loss, sharing};
use crate::queues;
use crate::scenario::Scenario;
use crate::{goals, resharding};

/// How many stream shards a cluster has. Each of these is equally likely.
const SHARDS: [u32; 10] = [1, 2, 2, 2, 2, 2, 2, 2, 3, 3];
/// One seed in this many renames a large stream, which costs a lot of CPU time.
const LARGE_MOVE_ONE_IN: u64 = 8;
/// Of the seeds whose pipelines are not strict.
const RELAXED_ONE_IN: u64 = 3;

/// The parameters that are drawn from the seed before the run starts.
#[derive(Clone, Copy, Debug)]
pub struct Plan {
    pub seed: u64,
    pub spec: ClusterSpec,
    pub scenario: Option<Scenario>,
    /// The greatest latency between any two programs, unless a fault changes it.
    pub latency_max: Duration,
    /// How long faults are injected.
    pub faults_for: Duration,
    /// Whether `maxmemory` is checked at the end.
    pub limits_memory: bool,
    /// The same for `maxdisk`.
    pub limits_disk: bool,
    /// Whether entries are damaged on every replica at the end.
    pub loses_entries: bool,
    /// Whether removed entries are erased, during the faults and at the end.
    pub erases: bool,
    /// Whether a stream of many files is renamed and copied at the end, while nodes stop.
    pub shares_files: bool,
    /// Whether it ends with the checks of `queues/routing.rs` and `queues/trimming.rs`.
    pub checks_queues: bool,
}

impl Plan {
    pub fn new(seed: u64) -> Self {
        let mut random = StdRng::seed_from_u64(seed);
        let mut nodes = random.random_range(3..=4);
        let shards = SHARDS[random.random_range(0..SHARDS.len())];
        let latency_max = Duration::from_millis(random.random_range(1..=10));
        let faults_for = Duration::from_millis(random.random_range(6_000..=10_000));
        let lease_reads = random.random();
        let has_five = random.random_bool(0.2);
        let replication = if has_five { 5 } else { 3 };
        nodes = nodes.max(replication.into());
        let pipeline_order = match random.random_ratio(1, 4) {
            true => PipelineOrder::Strict,
            false if seed.is_multiple_of(RELAXED_ONE_IN) => PipelineOrder::Relaxed,
            false => PipelineOrder::Default,
        };
        let limits_memory = shards > 1 && random.random_ratio(1, 4);
        let (limits_disk, history) = (random.random_ratio(1, 10), HistorySizes::new(seed));
        let spec = ClusterSpec {
            nodes,
            shards,
            replication,
            lease_reads,
            scrubs: false,
            pipeline_order,
            history,
            zones: 0,
            version: rivermark_types::versions::PROTOCOL_VERSION,
            is_observed: true,
            has_slow_disks: slow::are_in_seed(seed),
            is_resharded: resharding::is_in_seed(seed),
            // Its log segments would take most of `maxdisk`.
            has_large_move: seed % LARGE_MOVE_ONE_IN == 6 && !limits_disk,
        };
        let spec = if goals::are_in_seed(seed) { goals::fit(spec) } else { spec };
        let scenario = Scenario::of(seed);
        let spec = scenario.map_or(spec, |scenario| scenario.fit(spec));
        let loses_entries = seed % loss::ONE_IN == 7;
        let (erases, shares_files) =
            (seed % erasure::ONE_IN == 3, seed % sharing::ONE_IN == 4 && spec.shards > 1);
        Self {
            seed,
            spec,
            scenario,
            latency_max,
            faults_for,
            limits_memory,
            limits_disk,
            loses_entries,
            erases,
            shares_files,
            checks_queues: queues::are_in_seed(seed) && seed % queues::CHECKED_ONE_IN == 3,
        }
    }

    /// Whether the whole run is without faults, so that no client may see an error.
    pub fn is_calm(&self) -> bool {
        self.scenario == Some(Scenario::CalmResharding)
    }
}
