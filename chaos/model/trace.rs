//! Explains step by step how a promise was broken, with the names that the nodes had at the start.

use std::fmt;

use crate::invariants::Broken;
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

/// The steps, and finally what is broken.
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
    pub fn to_last(protocol: &Protocol, origins: &[Origin], broken: Broken) -> Self {
        let mut way = Vec::new();
        let mut at = origins.len() - 1;
        while at != 0 {
            way.push(origins[at].step);
            at = origins[at].before as usize;
        }
        let mut state = State::start(&protocol.bounds);
        let mut names = state.canonicalise();
        let mut steps = Vec::new();
        for wanted in way.into_iter().rev() {
            let (mut count, mut taken) = (0, None);
            protocol.steps(&state, &mut |step, next, _| {
                if count == wanted {
                    taken = Some((step, next));
                }
                count += 1;
            });
            let (step, next) = taken.expect("the search took it");
            steps.push(Teller { names: &names, before: &state, after: &next }.tell(step));
            state = next;
            names = state.canonicalise().map(|node| names[node]);
        }
        Self { steps, end: tell_end(broken, &names) }
    }
}

/// Describes a step, given the states before and after it.
struct Teller<'a> {
    names: &'a Names,
    before: &'a State,
    after: &'a State,
}

impl Teller<'_> {
    fn tell(&self, step: Step) -> String {
        let replica = |node: usize| name(self.before.replica(node), self.names);
        let node = |node: usize| self.names[node] + 1;
        let members = |leader: usize| show(self.after.members_of(leader), self.names);
        let leads = |node: usize| if self.after[node].role == Role::Leader { ", and leads" } else { "" };
        let end = |node: usize| self.after[node].disk.log.len();
        let is_out = |node: usize| self.after[node].health == Health::Out;
        let learns = |node: usize, from: usize| {
            format!("{} learns from {} that it forgot something", replica(node), replica(from))
        };
        match step {
            Step::Campaign { node, ballot } => {
                format!("{} campaigns in term {ballot}{}", replica(node), leads(node))
            }
            Step::Vote { voter, candidate } if is_out(voter) => learns(voter, candidate),
            Step::Vote { voter, candidate } if is_out(candidate) => learns(candidate, voter),
            Step::Vote { voter, candidate } => {
                format!("{} votes for {}{}", replica(voter), replica(candidate), leads(candidate))
            }
            Step::Append { leader, follower } if is_out(follower) => learns(follower, leader),
            Step::Append { leader, follower } => format!(
                "{} sends {} its log up to entry {}",
                replica(leader),
                replica(follower),
                end(follower)
            ),
            Step::Write { leader } => {
                format!("{} takes a client's write as entry {}", replica(leader), end(leader))
            }
            Step::AddLearner { leader, node: on } => {
                format!("{} adds a learner on node {}: {}", replica(leader), node(on), members(leader))
            }
            Step::RemoveLearner { leader, node: on } => {
                format!("{} removes the learner on node {}: {}", replica(leader), node(on), members(leader))
            }
            Step::ChangeVoters { leader } => {
                format!("{} begins to change the voters: {}", replica(leader), members(leader))
            }
            Step::FinishChange { leader } => {
                format!("{} finishes the change: {}", replica(leader), members(leader))
            }
            Step::Release { leader, node } => {
                format!("{} releases damaged {}: {}", replica(leader), replica(node), members(leader))
            }
            Step::BeginAnew { node } => format!(
                "{} begins anew as {}, with {} log entries",
                replica(node),
                name(self.after.replica(node), self.names),
                end(node)
            ),
            Step::RemoveData { node } => {
                format!("{} has left the shard, and its data is removed", replica(node))
            }
            Step::LoseDisk { node } => {
                format!("{} loses its disk and starts with an empty folder", replica(node))
            }
            Step::Damage { node } => format!("the disk of {} is damaged while it runs", replica(node)),
            Step::Copy { node } => format!("the folder of {} is copied", replica(node)),
            Step::Restore { node } => format!("the folder of {} is put back from the copy", replica(node)),
            Step::Swap { node } => format!("{} is started with a folder of another cluster", replica(node)),
            Step::Move { from, to } => {
                format!("the replica on node {} is to move to node {}", node(from), node(to))
            }
            Step::Found { node } => format!("{} founds a cluster anew", replica(node)),
        }
    }
}

fn tell_end(broken: Broken, names: &Names) -> String {
    match broken {
        Broken::WriteLost => "the new leader lacks an acknowledged write".to_owned(),
        Broken::EntryLost => "the new leader lacks a committed log entry".to_owned(),
        Broken::TwoHistories(index) => {
            format!("two different log entries are committed at index {}", index + 1)
        }
        Broken::FalseAlarm => "but it forgot nothing: no folder was put back".to_owned(),
        Broken::NoLeaderWithout(dead) => {
            format!("if {} now, the others cannot elect a leader", die(dead, names))
        }
        Broken::NoLeader => "no leader can be elected, though no other node dies".to_owned(),
        Broken::NoQuorumWithout(members, dead) => {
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

/// `2'` is the second replica that node 2 has begun, `2''` the third.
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
