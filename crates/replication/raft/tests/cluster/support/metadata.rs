//! Changes the topology of a test cluster, as the coordinator would.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use std::sync::Arc;

use rivermark_cluster::{Command, Step, Topology};
use rivermark_types::{NodeId, ShardId};

use super::{Cluster, wait, wait_or_show};

impl Cluster {
    /// The topology of the first running node.
    pub fn topology(&self) -> Arc<Topology> {
        Arc::clone(&self.running().next().unwrap().node.topology().borrow())
    }

    /// Repeats a command until it is accepted, and returns once [`Self::topology`] shows it.
    pub fn change(&self, command: impl Fn() -> Command) {
        let running = self.running().next().unwrap();
        let epoch = wait_or_show("the change is accepted", || {
            let outcome = running.block_on(running.node.propose_metadata(command()));
            outcome.map_err(|error| error.to_string())?.into_result().map_err(|error| error.to_string())
        });
        wait("the change is known", || (self.topology().epoch() >= epoch).then_some(()));
    }

    pub fn take_step(&self, step: Step) {
        self.change(|| Command::TakeSteps { epoch: self.topology().epoch(), steps: vec![step.clone()] });
    }

    pub fn add_shard(&self, nodes: [u64; 3]) -> ShardId {
        let known = || self.topology().shards().len() > 1;
        wait("the cluster is bootstrapped", || known().then_some(()));
        let shard = self.topology().next_shard_id();
        self.take_step(Step::AddShard { shard, replicas: nodes.map(NodeId::new).to_vec() });
        shard
    }

    pub fn wait_until_formed(&self, shard: ShardId) {
        let is_formed = || self.topology().shard(shard).unwrap().is_bootstrapped;
        wait("all replicas of the new shard vote", || is_formed().then_some(()));
    }

    /// Waits until no running node has a trace of the shard.
    pub fn wait_until_deleted(&self, shard: ShardId) {
        for node in self.running().map(|running| &running.node) {
            let directory = self.data_dir(node.node_id().get());
            wait_or_show("the shard is deleted", || {
                let has_status = node.statuses().iter().any(|status| status.shard == shard);
                let files = ["snapshots", "entries"]
                    .map(|name| directory.join(name).join(shard.to_string()).exists());
                let traces = (has_status, files, node.leader_of(shard));
                if traces == (false, [false; 2], None) { Ok(()) } else { Err(traces) }
            });
        }
    }
}
