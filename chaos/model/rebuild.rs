//! How a node discards its replica and rebuilds it.

use crate::members::ReplicaId;
use crate::node::{Health, Node};
use crate::rules::Rule;
use crate::state::State;
use crate::steps::{Protocol, Step, StepSink};

impl Protocol {
    /// A replica that is damaged or rolled back is rebuilt. One that a committed membership excludes removes its data.
    pub fn rebuild(&self, state: &State, node: usize, emit: &mut StepSink<'_>) {
        let own = &state[node];
        let is_left_out =
            !state.is_placed(node) && !state.members.all().has_one_on(node) && !state.members.is_joint();
        if is_left_out && own.disk.log.len() > 0 && own.has_free_number() {
            let mut next = *state;
            self.start_empty(&mut next[node]);
            emit(Step::RemoveData { node }, next, Ok(()));
        }
        if self.rules.keep_one_id() {
            return self.rebuild_with_one_id(state, node, emit);
        }
        let Some(successor) = own.successor else { return };
        let is_admitted = state.members.all().contains(ReplicaId::new(node, successor));
        if self.rules.has(Rule::AskFirst) && !(is_admitted && self.may_discard(state, node, state.members)) {
            return;
        }
        let step = Step::Rebuild { node };
        // With the old log and vote: it crashed before they were removed, or keeps them to catch up sooner.
        let mut kept = *state;
        kept[node].follow(own.disk.vote);
        kept[node].disk.number = successor;
        (kept[node].health, kept[node].successor) = (Health::Healthy, None);
        let mut emptied = kept;
        emptied[node].remove_log();
        if !self.rules.has(Rule::NumberFirst) {
            // The node crashed after its log was removed, and continues under the old number.
            let mut same_id = emptied;
            same_id[node].disk.number = own.disk.number;
            emit(step, same_id, Ok(()));
        }
        emit(step, kept, Ok(()));
        emit(step, emptied, Ok(()));
    }

    /// The node starts with an empty directory.
    pub fn start_empty(&self, node: &mut Node) {
        node.remove_log();
        node.health = Health::Healthy;
        node.successor = None;
        if self.rules.has(Rule::FreshIds) {
            node.disk.number = node.allocate_number();
        }
    }
}
