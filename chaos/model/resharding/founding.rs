//! The first node of a new shard draws a replica id, records it in shard 0, and starts the group alone. The other nodes join
//! as learners, and then vote. The first node crashes, loses its disk, is restored from a copy, or has its replica damaged.

use super::{Invariant, Outcome, Rule, Rules, Step, search_for_progress};

const FAULTS: u8 = 3;

/// The voters, according to the log on the first node.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
enum Log {
    #[default]
    Empty,
    Alone,
    WithOthers,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
enum Others {
    #[default]
    Empty,
    Learners,
    Voters,
}

/// What the first node forgets when it stops.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
struct Process {
    drawn: Option<u8>,
    has_founded: bool,
    leads_alone: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
struct State {
    process: Process,
    log: Log,
    copy: Option<Log>,
    others: Others,
    ids_drawn: u8,
    /// The founder according to shard 0, and the ids of proposals that are on their way there, as a bit set.
    founder: Option<u8>,
    proposed: u8,
    is_dropped: bool,
    faults: u8,
}

pub(super) fn run(rules: Rules) -> Outcome {
    let steps = |state: &State| {
        let mut steps = Vec::new();
        if !state.is_dropped {
            found(rules, state, &mut steps);
            grow(rules, state, &mut steps);
        }
        steps
    };
    let is_finished = |state: &State| state.is_dropped || state.others == Others::Voters;
    search_for_progress(&[State::default()], steps, faults, (Invariant::Finishes, is_finished))
}

fn found(rules: Rules, state: &State, steps: &mut Vec<Step<State>>) {
    let own = state.process;
    // The node's topology may be too old to show the founder.
    if state.log == Log::Empty && own.drawn.is_none() {
        let id = state.ids_drawn + 1;
        let process = Process { drawn: Some(id), ..own };
        let next = State { process, ids_drawn: id, proposed: state.proposed | 1 << id, ..*state };
        steps.push((format!("node 1 draws id {id}, and proposes it"), next, None));
    }
    for id in (1..=state.ids_drawn).filter(|id| state.proposed >> id & 1 == 1) {
        if state.founder.is_none() || !rules.has(Rule::FirstFounderWins) {
            let next = State { founder: Some(id), proposed: state.proposed & !(1 << id), ..*state };
            steps.push((format!("shard 0 records id {id}"), next, None));
        }
    }
    let may_found = state.founder.is_some()
        && (own.drawn == state.founder || !rules.has(Rule::OnlyDrawerFounds))
        && !(own.has_founded && rules.has(Rule::FoundOnce));
    let process = Process { leads_alone: true, ..own };
    if state.log == Log::Empty && may_found {
        let next = State { process: Process { has_founded: true, ..process }, log: Log::Alone, ..*state };
        let violation = (state.others != Others::Empty).then_some(Invariant::OneGroup);
        steps.push(("node 1 starts the group".to_owned(), next, violation));
    }
    if state.log == Log::Alone && !own.leads_alone && !rules.has(Rule::NeverResumeAlone) {
        let violation = (state.others == Others::Voters).then_some(Invariant::OneGroup);
        steps.push((
            "node 1 elects itself as the only voter".to_owned(),
            State { process, ..*state },
            violation,
        ));
    }
}

fn grow(rules: Rules, state: &State, steps: &mut Vec<Step<State>>) {
    let mut push = |step: &str, next| steps.push((step.to_owned(), next, None));
    match state.others {
        Others::Empty if state.process.leads_alone => {
            push("nodes 2 and 3 join as learners", State { others: Others::Learners, ..*state });
        }
        Others::Learners if state.process.leads_alone => {
            let process = Process { leads_alone: false, ..state.process };
            push(
                "nodes 2 and 3 become voters",
                State { process, log: Log::WithOthers, others: Others::Voters, ..*state },
            );
        }
        Others::Voters => {
            return push("node 1 catches up, or is rebuilt", State { log: Log::WithOthers, ..*state });
        }
        Others::Empty | Others::Learners => {}
    }
    if rules.has(Rule::DropUnsettled) {
        push("the planner drops the shard", State { is_dropped: true, ..*state });
    }
}

fn faults(state: &State) -> Vec<Step<State>> {
    if state.faults == FAULTS {
        return Vec::new();
    }
    let running = State { faults: state.faults + 1, ..*state };
    let restarted = State { process: Process::default(), ..running };
    let damaged =
        State { process: Process { leads_alone: false, ..state.process }, log: Log::Empty, ..running };
    let mut steps = vec![
        ("node 1 restarts", restarted),
        ("node 1 loses its disk", State { log: Log::Empty, ..restarted }),
        ("node 1 discards its damaged replica", damaged),
        ("the directory of node 1 is copied", State { copy: Some(state.log), ..*state }),
    ];
    steps.extend(state.copy.map(|log| ("node 1 is restored from the copy", State { log, ..restarted })));
    steps.into_iter().map(|(step, next)| (step.to_owned(), next, None)).collect()
}
