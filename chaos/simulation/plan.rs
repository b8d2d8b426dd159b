//! What a seed decides before its run starts.

use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rivermark_checkers::keyspace::PipelineOrder;

use crate::cluster::ClusterSpec;
use crate::features::{Feature, RunId};
use crate::goals;
use crate::history::HistorySizes;
use crate::scenario::Scenario;

/// How many stream shards a cluster has. Each of these is equally likely.
const SHARDS: [u32; 10] = [1, 2, 2, 2, 2, 2, 2, 2, 3, 3];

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
    /// Whether `maxdisk` is checked at the end.
    pub limits_disk: bool,
}

impl Plan {
    pub fn new(RunId { seed, features }: RunId) -> Self {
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
            false if features.has(Feature::Relaxed) => PipelineOrder::Relaxed,
            false => PipelineOrder::Default,
        };
        let limits_memory = shards > 1 && random.random_ratio(1, 4);
        let limits_disk = random.random_ratio(1, 10);
        let history = HistorySizes::new(seed);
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
            features,
            // The move's log segments would take most of `maxdisk`.
            has_large_move: features.has(Feature::LargeMove) && !limits_disk,
        };
        let spec = if features.has(Feature::Goals) { goals::fit(spec) } else { spec };
        let scenario = features.scenario;
        let spec = scenario.map_or(spec, |scenario| scenario.fit(spec));
        Self { seed, spec, scenario, latency_max, faults_for, limits_memory, limits_disk }
    }

    /// Whether the whole run is without faults, so that no client may see an error.
    pub fn is_calm(&self) -> bool {
        self.scenario == Some(Scenario::CalmResharding)
    }
}
