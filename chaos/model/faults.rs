//! Disk faults, and concurrent topology changes.

use crate::log::{Content, LogEntry};
use crate::members::{Members, NODES_MAX, Replicas};
use crate::node::{Health, Watermark};
use crate::rules::Rule;
use crate::state::State;
use crate::steps::{Protocol, Step, StepSink};

/// The last log entry of another cluster, which looks newer than any log here.
const FOREIGN: LogEntry = LogEntry { ballot: 15, content: Content::Blank };

impl Protocol {
    pub fn faults(&self, state: &State, node: usize, emit: &mut StepSink<'_>) {
        self.lose_disk(state, node, emit);
        self.damage(state, node, emit);
        self.copy(state, node, emit);
        self.restore(state, node, emit);
        self.swap(state, node, emit);
        self.move_away(state, node, emit);
        self.bootstrap_cluster(state, node, emit);
    }

    fn lose_disk(&self, state: &State, node: usize, emit: &mut StepSink<'_>) {
        let may_lose = !self.bounds.heals || self.majority_remains(state, Replicas::on(node));
        if state.faults_left.lost == 0 || !state[node].has_free_number() || !may_lose {
            return;
        }
        let mut next = *state;
        next.faults_left.lost -= 1;
        self.start_empty(&mut next[node]);
        next[node].disk.watermarks = [Watermark { ballot: 0, len: 0 }; NODES_MAX];
        emit(Step::LoseDisk { node }, next, Ok(()));
    }

    fn damage(&self, state: &State, node: usize, emit: &mut StepSink<'_>) {
        let own = &state[node];
        let is_healthy_voter = own.health == Health::Healthy && state.members.is_voter(state.replica(node));
        if state.faults_left.damaged == 0 || !own.has_free_number() || !is_healthy_voter {
            return;
        }
        let mut next = *state;
        next.faults_left.damaged -= 1;
        next[node].health = Health::Damaged;
        if !self.rules.keep_one_id() {
            next[node].successor = Some(next[node].allocate_number());
        }
        emit(Step::Damage { node }, next, Ok(()));
    }

    fn copy(&self, state: &State, node: usize, emit: &mut StepSink<'_>) {
        let own = &state[node];
        if state.faults_left.restored > 0 && own.copy.is_none() && own.health == Health::Healthy {
            let mut next = *state;
            next[node].copy = Some(own.disk);
            emit(Step::Copy { node }, next, Ok(()));
        }
    }

    fn restore(&self, state: &State, node: usize, emit: &mut StepSink<'_>) {
        let Some(copy) = state[node].copy.filter(|copy| *copy != state[node].disk) else { return };
        if state.faults_left.restored == 0 {
            return;
        }
        let mut next = *state;
        next.faults_left.restored -= 1;
        let restored = &mut next[node];
        restored.follow(copy.vote);
        restored.disk = copy;
        restored.copy = None;
        restored.health = Health::Healthy;
        restored.successor = None;
        let may_lose = !self.bounds.heals || self.majority_remains(state, Replicas::on(node));
        if may_lose && (self.bounds.undetectable_restores || next.is_rollback_detectable(node)) {
            emit(Step::Restore { node }, next, Ok(()));
        }
    }

    fn swap(&self, state: &State, node: usize, emit: &mut StepSink<'_>) {
        if state.faults_left.swapped == 0 || !state[node].has_free_number() {
            return;
        }
        let mut next = *state;
        next.faults_left.swapped -= 1;
        next[node].remove_log();
        next[node].disk.vote = 2;
        next[node].disk.log.push(FOREIGN);
        if self.rules.has(Rule::KnowCluster) {
            next[node].fence();
        }
        emit(Step::Swap { node }, next, Ok(()));
    }

    fn move_away(&self, state: &State, from: usize, emit: &mut StepSink<'_>) {
        if state.faults_left.moved == 0 || !state.is_placed(from) {
            return;
        }
        for to in state.nodes().filter(|to| !state.is_placed(*to)) {
            let mut next = *state;
            next.faults_left.moved -= 1;
            next.placed = (state.placed - Replicas::on(from)) | Replicas::on(to);
            emit(Step::Move { from, to }, next, Ok(()));
        }
    }

    /// An empty node assumes that it is an initial node of a new cluster, and bootstraps it.
    fn bootstrap_cluster(&self, state: &State, node: usize, emit: &mut StepSink<'_>) {
        let is_empty = |node: usize| state[node].disk.number > 0 && state[node].disk.log.len() == 0;
        if !self.bounds.bootstrap || !is_empty(node) {
            return;
        }
        let all = state.nodes().len();
        let empty = state.nodes().filter(|node| is_empty(*node)).count();
        if if self.rules.has(Rule::BootstrapAllEmpty) { empty == all } else { empty * 2 > all } {
            let mut next = *state;
            let voters = state.nodes().map(|node| state.replica(node)).collect();
            let content = Content::Change(Members::of_voters(voters));
            next[node].disk.log.push(LogEntry { ballot: 0, content });
            emit(Step::Bootstrap { node }, next, Ok(()));
        }
    }

    /// Whether a majority of the voters remains without these nodes, and none of that majority is rolled back.
    pub fn majority_remains(&self, state: &State, without: Replicas) -> bool {
        let is_rolled_back = |node: usize| state.nodes().any(|other| self.is_rolled_back(state, node, other));
        let left = (state.participants() - without).iter().filter(|replica| !is_rolled_back(replica.node()));
        state.members.is_quorum(left.collect())
    }
}
