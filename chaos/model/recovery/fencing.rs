//! Node 1 survives. Nodes 2 and 3 were only cut off, and still are a majority of the old voters. Node 4 is empty, and may join
//! either side. Nodes learn of the recovery in any order, and as late as they like.

use super::{Invariant, Outcome, Rule, Setup, Step};
use crate::exhaustive::search;

const NODES: usize = 4;
const SURVIVOR: usize = 0;
const OLD_VOTERS: [usize; 3] = [0, 1, 2];
const ELECTIONS_MAX: u8 = 3;
/// More than the old voters can use up by themselves.
const TERMS_SKIPPED: u8 = 10;

/// The replica that a node has now.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
struct Replica {
    term: u8,
    is_tagged: bool,
    is_fenced: bool,
    is_old_voter: bool,
    /// Whether the old leader sends it its log, and whether the new one does.
    is_in_old: bool,
    is_in_new: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct State {
    replicas: [Replica; NODES],
    knows: [bool; NODES],
    old_leader: Option<usize>,
    /// The term with which the recovered shard began.
    recovery_term: Option<u8>,
    elections: u8,
}

pub(super) fn run(setup: Setup) -> Outcome {
    let mut replicas = [Replica::default(); NODES];
    for node in OLD_VOTERS {
        replicas[node] = Replica { term: 1, is_old_voter: true, is_in_old: true, ..Replica::default() };
    }
    let start =
        State { replicas, knows: [false; NODES], old_leader: Some(1), recovery_term: None, elections: 0 };
    search(&[start], |state| {
        let steps =
            recover(setup, state).into_iter().chain((0..NODES).flat_map(|node| steps_of(setup, state, node)));
        steps.map(|(what, next)| -> Step<State> { (what, next, next.violation(setup)) }).collect()
    })
}

fn recover(setup: Setup, state: &State) -> Option<(String, State)> {
    let mut next = *state;
    let own = state.replicas[SURVIVOR];
    let term = own.term + if setup.has(Rule::SkipTerms) { TERMS_SKIPPED } else { 1 };
    let id = if setup.has(Rule::NewId) { Replica::default() } else { own };
    next.replicas[SURVIVOR] = Replica { term, is_tagged: true, is_in_new: true, ..id };
    (next.knows[SURVIVOR], next.recovery_term) = (true, Some(term));
    next.old_leader = next.old_leader.filter(|leader| *leader != SURVIVOR);
    state
        .recovery_term
        .is_none()
        .then(|| (format!("the shard is recovered from node 1, in term {term}"), next))
}

fn steps_of(setup: Setup, state: &State, node: usize) -> Vec<(String, State)> {
    let own = state.replicas[node];
    let name = node + 1;
    let mut steps = Vec::new();
    let mut add = |is_enabled: bool, what: &str, change: &dyn Fn(&mut State)| {
        let mut next = *state;
        if is_enabled {
            change(&mut next);
            if next != *state {
                steps.push((format!("{name} {what}"), next));
            }
        }
    };
    let is_recovered = state.recovery_term.is_some();
    let runs = !own.is_fenced;
    add(is_recovered, "learns of the recovery", &|next| next.knows[node] = true);
    add(state.must_fence(setup, node), "fences its replica", &|next| {
        next.replicas[node].is_fenced = true;
        next.old_leader = next.old_leader.filter(|leader| *leader != node);
    });
    add(own.is_fenced, "starts an empty replica with the tag", &|next| {
        next.replicas[node] = Replica { is_tagged: true, ..Replica::default() };
    });
    let is_admitted = own.is_tagged || !setup.has(Rule::AdmitOnlyTagged);
    add(is_recovered && runs && is_admitted, "joins the recovered shard", &|next| {
        next.replicas[node].is_in_new = true
    });
    add(runs && own.is_in_new, "follows the recovered shard's leader", &|next| {
        next.replicas[node].term = own.term.max(state.replicas[SURVIVOR].term);
    });
    if let Some(leader) = state.old_leader.filter(|leader| *leader != node) {
        // A leader that knows of the recovery refuses everybody, because it lacks the tag itself.
        let is_admitted = !(state.knows[leader] || setup.has(Rule::CompareRecoveries) && state.knows[node]);
        add(runs && !own.is_in_new && is_admitted, "joins the old voters", &|next| {
            next.replicas[node].is_in_old = true
        });
        add(runs && own.is_in_old, "answers the old leader", &|next| {
            let term = own.term.max(state.replicas[leader].term);
            next.old_leader = next.old_leader.filter(|_| state.replicas[leader].term == term);
            (next.replicas[node].term, next.replicas[leader].term) = (term, term);
        });
    }
    let may_campaign = runs && own.is_old_voter && !own.is_tagged && state.elections < ELECTIONS_MAX;
    add(may_campaign && state.has_old_majority(), "is elected by the old voters", &|next| {
        next.old_leader = Some(node);
        next.elections = state.elections + 1;
        next.replicas[node].term += 1;
    });
    steps
}

impl State {
    fn must_fence(&self, setup: Setup, node: usize) -> bool {
        let own = self.replicas[node];
        let is_old = !own.is_tagged && Some(own.term) < self.recovery_term;
        setup.has(Rule::Fence) && self.knows[node] && is_old && !own.is_fenced
    }

    fn has_old_majority(&self) -> bool {
        self.replicas.iter().filter(|it| it.is_old_voter && !it.is_fenced).count() * 2 > OLD_VOTERS.len()
    }

    fn violation(&self, setup: Setup) -> Option<Invariant> {
        let leader = self.old_leader?;
        let recovery_term = self.recovery_term?;
        let has_acted = |node: usize| self.knows[node] && !self.must_fence(setup, node);
        if self.replicas[leader].term >= recovery_term {
            return Some(Invariant::NewHistoryWins);
        }
        ((0..NODES).all(has_acted) && self.has_old_majority()).then_some(Invariant::OldHistoryEnds)
    }
}
