//! The source S and the target T of a merge have replicas on three nodes. One node crashes, and one loses its disk, is
//! restored from a copy, or is replaced while it runs.
//!
//! Nothing blocks the source, so a replica of it is only the number of entries that it has applied: Detach, and the map
//! that releases the image. The target's log is Attach alone. Its leader changes the membership only when it has applied
//! its whole log. A restored directory is assumed to go unnoticed by the watermarks.

use super::{Invariant, Outcome, Rule, Rules, Step, search_for_progress};

const NODES: usize = 3;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Phase {
    Committed,
    Detached,
    AttachCommitted,
    Switched,
    Ended,
    Released,
    SourceRemoved,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Source {
    /// Lost, deleted, or no longer a member.
    Absent,
    BeforeDetach,
    HasImage,
    Released,
}

/// How far a replica of the target has got with Attach.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Target {
    /// No longer a member.
    Left,
    /// A member that waits for its successor.
    Lost,
    BeforeAttach,
    Waiting,
    Applied,
    InSnapshot,
    Purged,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Fault {
    Lost,
    Restored,
    Replaced(u8),
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct State {
    phase: Phase,
    sources: [Source; NODES],
    targets: [Target; NODES],
    /// The leader of the target.
    leader: Option<u8>,
    /// The members whose reports the planner has, and whether it has proposed the end.
    reported: [bool; NODES],
    is_end_proposed: bool,
    has_crashed: bool,
    fault: Option<Fault>,
}

impl State {
    fn with_source(mut self, node: usize, source: Source) -> Self {
        self.sources[node] = source;
        self
    }

    fn with_target(mut self, node: usize, target: Target) -> Self {
        self.targets[node] = target;
        self
    }

    fn deposing(self, node: usize) -> Self {
        Self { leader: self.leader.filter(|leader| usize::from(*leader) != node), ..self }
    }

    fn at_leader(&self) -> Option<Target> {
        self.leader.map(|leader| self.targets[usize::from(leader)])
    }

    fn is_replaced(&self, node: usize) -> bool {
        self.fault == Some(Fault::Replaced(node as u8))
    }

    /// The state of a replica of the source that has applied all committed entries.
    fn latest_source(&self) -> Source {
        match self.phase {
            Phase::Committed => Source::BeforeDetach,
            Phase::Released | Phase::SourceRemoved => Source::Released,
            _ => Source::HasImage,
        }
    }
}

pub(super) fn run(rules: Rules) -> Outcome {
    let start = State {
        phase: Phase::Committed,
        sources: [Source::BeforeDetach; NODES],
        targets: [Target::BeforeAttach; NODES],
        leader: Some(0),
        reported: [false; NODES],
        is_end_proposed: false,
        has_crashed: false,
        fault: None,
    };
    let steps = |state: &State| {
        let mut steps = Vec::new();
        migrate(rules, state, &mut steps);
        for node in 0..NODES {
            source_steps(rules, state, node, &mut steps);
            steps.extend(target_step(rules, state, node));
            steps.extend(membership_step(rules, state, node));
            steps.extend(report(rules, state, node));
        }
        steps
    };
    let disturbances = |state: &State| (0..NODES).flat_map(|node| faults(state, node)).collect();
    let is_finished = |state: &State| {
        state.phase == Phase::SourceRemoved
            && state.targets.iter().all(|target| matches!(target, Target::Purged | Target::Left))
    };
    search_for_progress(&[start], steps, disturbances, (Invariant::Finishes, is_finished))
}

fn migrate(rules: Rules, state: &State, steps: &mut Vec<Step<State>>) {
    let mut advance = |step: &str, phase| steps.push((step.to_owned(), State { phase, ..*state }, None));
    match state.phase {
        Phase::Committed => advance("S commits Detach", Phase::Detached),
        Phase::Detached => {
            let Some(leader) = state.leader.map(usize::from) else { return };
            for node in
                (0..NODES).filter(|node| *node != leader && state.targets[*node] == Target::BeforeAttach)
            {
                let next = state.with_target(leader, Target::Waiting).with_target(node, Target::Waiting);
                let step = format!("T{} commits Attach with T{}", leader + 1, node + 1);
                steps.push((step, State { phase: Phase::AttachCommitted, ..next }, None));
            }
        }
        Phase::AttachCommitted if state.at_leader() >= Some(Target::Applied) => {
            advance("the slots are switched", Phase::Switched);
        }
        Phase::Switched if state.is_end_proposed => advance("the migration ends", Phase::Ended),
        Phase::Switched => {
            let missing =
                (0..NODES).filter(|node| !state.reported[*node] && state.targets[*node] != Target::Left);
            if missing.count() <= usize::from(!rules.has(Rule::EndNeedsAllMembers)) {
                let next = State { is_end_proposed: true, reported: [false; NODES], ..*state };
                steps.push(("the planner proposes the end".to_owned(), next, None));
            }
        }
        Phase::Ended => advance("S commits the release", Phase::Released),
        Phase::Released => advance("S is removed", Phase::SourceRemoved),
        Phase::AttachCommitted | Phase::SourceRemoved => {}
    }
}

fn source_steps(rules: Rules, state: &State, node: usize, steps: &mut Vec<Step<State>>) {
    let own = state.sources[node];
    let name = node + 1;
    let is_needed = state.phase < Phase::Ended && state.targets[node] != Target::Left;
    let may_leave = state.is_replaced(node) && !(is_needed && rules.has(Rule::KeepSource));
    if own != Source::Absent && (may_leave || state.phase == Phase::SourceRemoved) {
        steps.push((format!("S{name} is deleted"), state.with_source(node, Source::Absent), None));
    }
    if state.phase == Phase::SourceRemoved || own == Source::Absent && state.is_replaced(node) {
        return;
    }
    // A snapshot may take it past Detach and the release at once.
    for (source, action) in [
        (Source::BeforeDetach, "is rebuilt"),
        (Source::HasImage, "gets the image"),
        (Source::Released, "learns of the release"),
    ] {
        if own < source && source <= state.latest_source() {
            steps.push((format!("S{name} {action}"), state.with_source(node, source), None));
        }
    }
}

fn target_step(rules: Rules, state: &State, node: usize) -> Option<Step<State>> {
    let source = state.sources[node];
    let is_hopeless =
        source == Source::Released || state.phase >= Phase::Ended && rules.has(Rule::RebuildByTopology);
    let (target, action) = match state.targets[node] {
        Target::BeforeAttach if state.at_leader() == Some(Target::Purged) => {
            (Target::Purged, "installs a snapshot")
        }
        Target::BeforeAttach if state.at_leader() >= Some(Target::Waiting) => {
            (Target::Waiting, "receives Attach")
        }
        Target::Waiting if source == Source::HasImage => (Target::Applied, "applies Attach"),
        Target::Waiting if is_hopeless && rules.has(Rule::RebuildWithoutImage) => {
            let next = state.with_target(node, Target::Lost).deposing(node);
            let violation = (state.fault != Some(Fault::Restored)).then_some(Invariant::NoFalseAlarm);
            return Some((
                format!("T{} cannot get the image, and counts as damaged", node + 1),
                next,
                violation,
            ));
        }
        Target::Applied => (Target::InSnapshot, "takes a snapshot"),
        Target::InSnapshot => (Target::Purged, "purges its log"),
        _ => return None,
    };
    Some((format!("T{} {action}", node + 1), state.with_target(node, target), None))
}

fn membership_step(rules: Rules, state: &State, node: usize) -> Option<Step<State>> {
    let own = state.targets[node];
    let name = node + 1;
    let Some(at_leader) = state.at_leader() else {
        let needed =
            if state.phase >= Phase::AttachCommitted { Target::Waiting } else { Target::BeforeAttach };
        let next = State { leader: Some(node as u8), ..*state };
        return (own >= needed).then(|| (format!("T{name} is elected"), next, None));
    };
    let (step, mut next) = match own {
        _ if at_leader == Target::Waiting => return None,
        Target::Left => return None,
        Target::Lost => (format!("T{name} is rebuilt"), state.with_target(node, Target::BeforeAttach)),
        _ if state.is_replaced(node) => {
            (format!("T{name} leaves"), state.with_target(node, Target::Left).deposing(node))
        }
        _ => return None,
    };
    if rules.has(Rule::EndNeedsSameMembers) {
        next.reported = [false; NODES];
    }
    Some((step, next, None))
}

fn report(rules: Rules, state: &State, node: usize) -> Option<Step<State>> {
    let needed = if rules.has(Rule::EndNeedsPurge) { Target::Purged } else { Target::InSnapshot };
    let mut next = *state;
    next.reported[node] = true;
    (state.phase == Phase::Switched && !state.is_end_proposed && state.targets[node] >= needed)
        .then(|| (format!("T{} reports that it is done with Attach", node + 1), next, None))
}

fn faults(state: &State, node: usize) -> Vec<Step<State>> {
    let mut steps = Vec::new();
    let name = node + 1;
    let stopped = state.deposing(node);
    let source = state.sources[node];
    let target = state.targets[node];
    if !state.has_crashed {
        // What it has applied since its last snapshots is applied again.
        let replaying = if target == Target::Applied { Target::Waiting } else { target };
        let next = State { has_crashed: true, ..stopped.with_target(node, replaying) };
        for source in [source, source.min(Source::BeforeDetach)] {
            steps.push((format!("node {name} crashes"), next.with_source(node, source), None));
        }
    }
    if state.fault.is_some() {
        return steps;
    }
    let with_disk = |fault, source, target| State {
        fault: Some(fault),
        ..stopped.with_source(node, source).with_target(node, target)
    };
    steps.push((
        format!("node {name} loses its disk"),
        with_disk(Fault::Lost, Source::Absent, Target::Lost),
        None,
    ));
    for (copied, content) in [(Target::BeforeAttach, "without"), (Target::Waiting, "with")] {
        if copied <= target {
            let next = with_disk(Fault::Restored, Source::BeforeDetach, copied);
            steps.push((
                format!("node {name} is restored from a copy {content} Attach in its log"),
                next,
                None,
            ));
        }
    }
    let next = State { fault: Some(Fault::Replaced(node as u8)), ..*state };
    steps.push((format!("the replicas of node {name} are reassigned"), next, None));
    steps
}
