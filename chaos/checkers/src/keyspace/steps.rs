//! Splits the requests of a trial into atomic steps, and derives the order that the promises require of them.
//!
//! A command over several shards has one step on each, except RENAME, COPY and a transaction with WATCH, which are a
//! single step. Keys that may be apart are treated as apart, since steps that can happen separately can also happen at once.

use super::trial::{Action, Command, ExpireForm, Layout, Outcome, PipelineOrder, Request, Trial, Value};
use rivermark_oracle::Invariant;

/// A set of steps, as one bit for each index.
pub(super) type StepSet = u128;

pub(super) struct Step<'a> {
    /// The index of its request.
    pub request: usize,
    pub command: &'a Command,
    pub shard: u32,
    /// A step without a reply need not happen.
    pub reply: Option<&'a Value>,
    /// All steps of its request. The lowest is that of the first shard.
    pub siblings: StepSet,
    /// Steps that must have happened before. A step that must never happen requires itself.
    pub requires: StepSet,
    /// Steps after which it can no longer happen.
    pub excluded_by: StepSet,
    /// For RENAME and COPY: the two steps of each command that covers both keys. The stream cannot move between them.
    pub not_between: Vec<StepSet>,
}

/// None if there are more steps than a set can hold.
pub(super) fn of(trial: &Trial, waived: Option<Invariant>) -> Option<Vec<Step<'_>>> {
    let mut steps = Vec::new();
    let mut sets = vec![0; trial.requests.len()];
    for (index, Request { command, outcome, .. }) in trial.requests.iter().enumerate() {
        let reply = match outcome {
            Outcome::Reply(reply) => Some(reply),
            _ if !command.is_write() => continue,
            Outcome::Refused(_) if waived != Some(Invariant::RefusedHasNoEffect) => continue,
            _ => None,
        };
        let mut shards = shards_of(command, trial.shards);
        if matches!(command, Command::Move(..) | Command::Exec { watch: Some(_), .. }) {
            shards.truncate(1);
        }
        for shard in shards {
            sets[index] |= StepSet::checked_shl(1, u32::try_from(steps.len()).ok()?)?;
            steps.push(Step {
                request: index,
                command,
                shard,
                reply,
                siblings: Default::default(),
                requires: Default::default(),
                excluded_by: Default::default(),
                not_between: Default::default(),
            });
        }
    }
    for index in 0..steps.len() {
        steps[index].not_between = inseparable(&steps, steps[index].command);
        let step = &mut steps[index];
        let own = &trial.requests[step.request];
        step.siblings = sets[step.request];
        for (place, other) in trial.requests.iter().enumerate() {
            if matches!(other.outcome, Outcome::Reply(_)) && other.ended_ns < own.invoked_ns {
                step.requires |= sets[place];
            }
            if other.pipeline != own.pipeline || waived == Some(Invariant::PipelineOrder) {
                continue;
            }
            if place < step.request {
                match pipeline_rule(trial, place, &own.command) {
                    Rule::After => step.requires |= sets[place],
                    Rule::Never => step.requires |= 1 << index,
                    Rule::Unordered | Rule::NotBefore => {}
                }
            } else if place > step.request
                && pipeline_rule(trial, step.request, &other.command) == Rule::NotBefore
            {
                step.excluded_by |= sets[place];
            }
        }
    }
    Some(steps)
}

/// Without repetitions, and with the shard of the first key first.
fn shards_of(command: &Command, shards: u32) -> Vec<u32> {
    let named: Vec<u32> = match command {
        Command::Stream(key, _) | Command::Watch(_, key) => vec![key.shard],
        Command::Move(_, from, to) => vec![from.shard, to.shard],
        Command::Del(keys) | Command::Unlink(keys) | Command::Exists(keys) => {
            keys.iter().map(|key| key.shard).collect()
        }
        Command::Flushdb | Command::Flushall | Command::Dbsize | Command::Keys => (0..shards).collect(),
        Command::Exec { actions, .. } => actions.iter().map(|(key, _)| key.shard).collect(),
    };
    let firsts = named.iter().enumerate().filter(|(place, shard)| !named[..*place].contains(shard));
    firsts.map(|(_, shard)| *shard).collect()
}

fn inseparable(steps: &[Step<'_>], command: &Command) -> Vec<StepSet> {
    let Command::Move(_, from, to) = command else { return Vec::new() };
    let covering = steps
        .iter()
        .enumerate()
        .filter(|(_, step)| step.reply.is_some() && step.command.covers(*from) && step.command.covers(*to));
    let on_either: Vec<_> =
        covering.filter(|(_, step)| [from.shard, to.shard].contains(&step.shard)).collect();
    let pairs = on_either.windows(2).filter(|pair| pair[0].1.request == pair[1].1.request);
    pairs.map(|pair| 1 << pair[0].0 | 1 << pair[1].0).collect()
}

/// When a command may take effect, relative to an earlier one of its pipeline.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Rule {
    Unordered,
    After,
    /// After the earlier one, unless that never takes effect.
    NotBefore,
    Never,
}

fn pipeline_rule(trial: &Trial, place: usize, later: &Command) -> Rule {
    let earlier = &trial.requests[place];
    let shards = shards_of(&earlier.command, trial.shards);
    let is_same_shard = shards.len() == 1 && shards == shards_of(later, trial.shards);
    let is_add = |action: &Action| match action {
        Action::Xtrim(_) | Action::Expire(ExpireForm::Seconds | ExpireForm::Millis) => {
            trial.pipeline_order == PipelineOrder::Relaxed
        }
        _ => matches!(action, Action::Xadd { .. }),
    };
    let may_overlap = match (&earlier.command, later) {
        (Command::Stream(_, Action::Xack(_)), Command::Stream(_, Action::Xack(_))) => !is_same_shard,
        (Command::Stream(_, Action::Xack(_)), Command::Stream(_, second)) => is_add(second),
        (Command::Stream(_, first), Command::Stream(_, second)) => {
            is_add(first) && is_add(second) && !is_same_shard
        }
        _ => false,
    };
    if !earlier.command.is_write() || (may_overlap && trial.pipeline_order != PipelineOrder::Strict) {
        return Rule::Unordered;
    }
    // Within a shard, a write is sent without waiting for the outcome of the one before it.
    let may_be_same_shard = is_same_shard || trial.layout == Layout::Changing;
    match &earlier.outcome {
        Outcome::Reply(_) => Rule::After,
        _ if !later.is_write() => Rule::Unordered,
        Outcome::Refused(error) if may_be_same_shard || error.starts_with("OOM") => Rule::Unordered,
        Outcome::Refused(_) if is_ack_behind_refused_add(trial, place) => Rule::Unordered,
        Outcome::Refused(_) => Rule::Never,
        Outcome::Unknown(_) | Outcome::Lost(_) if may_be_same_shard => Rule::NotBefore,
        // A pipeline continues after OOM, whether or not the client gets to read that reply.
        Outcome::Lost(_) if trial.may_be_full => Rule::NotBefore,
        Outcome::Unknown(_) | Outcome::Lost(_) => Rule::After,
    }
}

/// Such an acknowledgement gets TRYAGAIN, and its pipeline goes on.
fn is_ack_behind_refused_add(trial: &Trial, place: usize) -> bool {
    let has = |request: &Request, is_wanted: fn(&Action) -> bool| match &request.command {
        Command::Stream(_, action) => is_wanted(action),
        Command::Exec { actions, .. } => actions.iter().any(|(_, action)| is_wanted(action)),
        _ => false,
    };
    let ack = &trial.requests[place];
    let is_refused_add = |request: &Request| {
        request.pipeline == ack.pipeline
            && has(request, |action| matches!(action, Action::Xadd { .. }))
            && matches!(&request.outcome, Outcome::Refused(error) if error.starts_with("OOM"))
    };
    has(ack, |action| matches!(action, Action::Xack(_) | Action::Xackdel(_)))
        && trial.requests[..place].iter().any(is_refused_add)
}
