//! How a node gives up its replica and begins another one.

use crate::members::ReplicaId;
use crate::node::{Health, Node};
use crate::rules::Rule;
use crate::state::State;
use crate::steps::{Protocol, Step, Take};

impl Protocol {
    /// A replica that is damaged or forgot something begins anew. One that a committed membership leaves out removes
    /// its data.
    pub fn begin_anew(&self, state: &State, node: usize, take: &mut Take<'_>) {
        let found = &state[node];
        let is_left_out =
            !state.is_placed(node) && !state.members.all().has_one_on(node) && !state.members.is_joint();
        if is_left_out && found.disk.log.len() > 0 && found.may_draw() {
            let mut next = *state;
            self.begin_with_nothing(&mut next[node]);
            take(Step::RemoveData { node }, next, Ok(()));
        }
        if self.rules.keep_one_id() {
            return self.begin_anew_with_one_id(state, node, take);
        }
        let Some(successor) = found.successor else { return };
        let is_admitted = state.members.all().contains(ReplicaId::new(node, successor));
        if self.rules.has(Rule::AskFirst) && !(is_admitted && self.may_give_up(state, node, state.members)) {
            return;
        }
        let step = Step::BeginAnew { node };
        // With the old log and vote: it crashed before they were removed, or keeps them so that it is filled
        // sooner.
        let mut kept = *state;
        kept[node].follow(found.disk.vote);
        kept[node].disk.number = successor;
        (kept[node].health, kept[node].successor) = (Health::Sound, None);
        let mut emptied = kept;
        emptied[node].remove_log();
        if !self.rules.has(Rule::NumberFirst) {
            // It crashed after its log was removed, and continues under the old number.
            let mut forgetful = emptied;
            forgetful[node].disk.number = found.disk.number;
            take(step, forgetful, Ok(()));
        }
        take(step, kept, Ok(()));
        take(step, emptied, Ok(()));
    }

    /// The node starts with an empty folder.
    pub fn begin_with_nothing(&self, node: &mut Node) {
        node.remove_log();
        (node.health, node.successor) = (Health::Sound, None);
        if self.rules.has(Rule::FreshIds) {
            node.disk.number = node.draw();
        }
    }
}
