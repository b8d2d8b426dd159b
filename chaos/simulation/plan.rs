//! What a seed decides before its run starts.

use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rivermark_checkers::keyspace::PipelineOrder;
use rivermark_types::versions;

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
}

impl Plan {
    pub fn new(RunId { seed, features }: RunId) -> Self {
        let mut random = StdRng::seed_from_u64(seed);
        let mut nodes = random.random_range(3..=4);
        let drawn_shards = SHARDS[random.random_range(0..SHARDS.len())];
        let shards = if features.has(Feature::OneShard) { 1 } else { drawn_shards };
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
        let version =
            if features.has(Feature::Upgrade) { versions::PREVIOUS } else { versions::PROTOCOL_VERSION };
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
            version,
            is_observed: true,
            features,
        };
        let spec = if features.has(Feature::Goals) { goals::fit(spec) } else { spec };
        let scenario = features.scenario;
        let spec = scenario.map_or(spec, |scenario| scenario.fit(spec));
        Self { seed, spec, scenario, latency_max, faults_for }
    }

    /// Whether the source of a standby may lose writes, or be replaced by another cluster.
    pub fn may_lose_writes(&self) -> bool {
        use Scenario::{ForeignDisk, RecoveryWithHiddenDamage, Rollback};
        self.spec.has(Feature::Recovery)
            || matches!(self.scenario, Some(Rollback | RecoveryWithHiddenDamage | ForeignDisk))
    }

    /// Whether the whole run is without faults, so that no client may see an error.
    pub fn is_calm(&self) -> bool {
        self.scenario == Some(Scenario::CalmResharding)
    }
}
