//! Prints a counterexample step by step, with the names that the nodes had at the start.

use std::fmt;

use crate::invariants::Violation;
use crate::members::{Members, ReplicaId, Replicas};
use crate::node::{Health, Role};
use crate::state::State;
use crate::steps::{Protocol, Step};
use crate::symmetry::Names;

/// How a state was reached: from which state, and by which of its steps.
#[derive(Clone, Copy)]
pub struct Origin {
    pub before: u32,
    pub step: u16,
}

impl Origin {
    pub const START: Self = Self { before: 0, step: 0 };
}

/// The steps, followed by the violation.
pub struct Trace {
    steps: Vec<String>,
    end: String,
}

impl fmt::Display for Trace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (at, step) in self.steps.iter().enumerate() {
            writeln!(f, "   {:2}. {step}", at + 1)?;
        }
        writeln!(f, "       {}", self.end)
    }
}

impl Trace {
    pub fn too_long() -> Self {
        Self { steps: Vec::new(), end: "no short trace was found: try smaller bounds".to_owned() }
    }

    /// The path to the state that was reached last. States are not kept, so this takes the same steps again.
    pub fn to_last(protocol: &Protocol, origins: &[Origin], violation: Violation) -> Self {
        let mut path = Vec::new();
        let mut at = origins.len() - 1;
        while at != 0 {
            path.push(origins[at].step);
            at = origins[at].before as usize;
        }
        let mut state = State::start(&protocol.bounds);
        let mut names = state.canonicalise();
        let mut steps = Vec::new();
        for wanted in path.into_iter().rev() {
            let mut count = 0;
            let mut taken = None;
            protocol.steps(&state, &mut |step, next, _| {
                if count == wanted {
                    taken = Some((step, next));
                }
                count += 1;
            });
            let (step, next) = taken.expect("the search took it");
            steps.push(StepFormatter { names: &names, before: &state, after: &next }.describe(step));
            state = next;
            names = state.canonicalise().map(|node| names[node]);
        }
        Self { steps, end: describe_violation(violation, &names) }
    }
}

/// Describes a step, given the states before and after it.
struct StepFormatter<'a> {
    names: &'a Names,
    before: &'a State,
    after: &'a State,
}

impl StepFormatter<'_> {
    fn describe(&self, step: Step) -> String {
        let replica = |node: usize| name(self.before.replica(node), self.names);
        let node = |node: usize| self.names[node] + 1;
        let members = |leader: usize| show(self.after.members_of(leader), self.names);
        let leads = |node: usize| if self.after[node].role == Role::Leader { ", and leads" } else { "" };
        let end = |node: usize| self.after[node].disk.log.len();
        let is_fenced = |node: usize| self.after[node].health == Health::Fenced;
        let learns = |node: usize, from: usize| {
            format!("{} learns from {} that it is rolled back", replica(node), replica(from))
        };
        match step {
            Step::Campaign { node, ballot } => {
                format!("{} campaigns in term {ballot}{}", replica(node), leads(node))
            }
            Step::Vote { voter, candidate } if is_fenced(voter) => learns(voter, candidate),
            Step::Vote { voter, candidate } if is_fenced(candidate) => learns(candidate, voter),
            Step::Vote { voter, candidate } => {
                format!("{} votes for {}{}", replica(voter), replica(candidate), leads(candidate))
            }
            Step::Append { leader, follower } if is_fenced(follower) => learns(follower, leader),
            Step::Append { leader, follower } => format!(
                "{} sends {} its log up to entry {}",
                replica(leader),
                replica(follower),
                end(follower)
            ),
            Step::Write { leader } => {
                format!("{} accepts a client's write as entry {}", replica(leader), end(leader))
            }
            Step::AddLearner { leader, node: on } => {
                format!("{} adds a learner on node {}: {}", replica(leader), node(on), members(leader))
            }
            Step::RemoveLearner { leader, node: on } => {
                format!("{} removes the learner on node {}: {}", replica(leader), node(on), members(leader))
            }
            Step::ChangeVoters { leader } => {
                format!("{} enters joint consensus: {}", replica(leader), members(leader))
            }
            Step::FinishChange { leader } => {
                format!("{} leaves joint consensus: {}", replica(leader), members(leader))
            }
            Step::Release { leader, node } => {
                format!("{} removes damaged replica {}: {}", replica(leader), replica(node), members(leader))
            }
            Step::Rebuild { node } => format!(
                "{} is rebuilt as {}, with {} log entries",
                replica(node),
                name(self.after.replica(node), self.names),
                end(node)
            ),
            Step::RemoveData { node } => {
                format!("{} has left the shard, and its data is removed", replica(node))
            }
            Step::LoseDisk { node } => {
                format!("{} loses its disk and starts with an empty directory", replica(node))
            }
            Step::Damage { node } => format!("the disk of {} is damaged while it runs", replica(node)),
            Step::Copy { node } => format!("the directory of {} is copied", replica(node)),
            Step::Restore { node } => format!("the directory of {} is restored from the copy", replica(node)),
            Step::Swap { node } => format!("{} is started with another cluster's directory", replica(node)),
            Step::Move { from, to } => {
                format!("the replica on node {} is reassigned to node {}", node(from), node(to))
            }
            Step::Bootstrap { node } => format!("{} bootstraps a new cluster", replica(node)),
        }
    }
}

fn describe_violation(violation: Violation, names: &Names) -> String {
    match violation {
        Violation::WriteLost => "the new leader lacks an acknowledged write".to_owned(),
        Violation::EntryLost => "the new leader lacks a committed log entry".to_owned(),
        Violation::TwoHistories(index) => {
            format!("two different log entries are committed at index {}", index + 1)
        }
        Violation::FalseAlarm => "but that is a false alarm: no directory was restored".to_owned(),
        Violation::NoLeaderWithout(dead) => {
            format!("if {} now, the others cannot elect a leader", die(dead, names))
        }
        Violation::NoLeader => "no leader can be elected, though no other node dies".to_owned(),
        Violation::NoQuorumWithout(members, dead) => {
            let members = show(members, names);
            format!(
                "if nothing else goes wrong, this ends at {members}: if {} then, nobody can lead",
                die(dead, names)
            )
        }
    }
}

/// "node 2 dies", "nodes 2 and 3 die", "nobody dies".
fn die(dead: Replicas, names: &Names) -> String {
    let mut nodes: Vec<usize> =
        (0..names.len()).filter(|node| dead.has_one_on(*node)).map(|node| names[node] + 1).collect();
    nodes.sort_unstable();
    match nodes.as_slice() {
        [] => "nobody dies".to_owned(),
        [node] => format!("node {node} dies"),
        nodes => {
            format!("nodes {} die", nodes.iter().map(usize::to_string).collect::<Vec<_>>().join(" and "))
        }
    }
}

/// `2'` is the second replica that node 2 has created, `2''` the third.
fn name(replica: ReplicaId, names: &Names) -> String {
    format!("{}{}", names[replica.node()] + 1, "'".repeat(replica.number()))
}

fn show(members: Members, names: &Names) -> String {
    let set = |replicas: Replicas| {
        let mut each: Vec<String> = replicas.iter().map(|replica| name(replica, names)).collect();
        each.sort();
        format!("{{{}}}", each.join(" "))
    };
    let next = if members.is_joint() { format!(" and {}", set(members.next)) } else { String::new() };
    let learners = if members.learners.is_empty() {
        String::new()
    } else {
        format!(", learners {}", set(members.learners))
    };
    format!("{}{next}{learners}", set(members.voters))
}
