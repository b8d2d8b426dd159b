//! Checks values and locks, with two rules that need no search for an order.
//!
//! A read must return what a write has stored that no acknowledged write had replaced by then. Acquiring a lock reads that it is free.
//! And a counter or a list must end with the sum of its acknowledged changes, and of any whose outcome is unknown.

use std::collections::{BTreeMap, BTreeSet};

use rivermark_commands::value::ValueType;
use rivermark_output::human::count;

use crate::clock::{SECOND_NS, seconds};
use crate::recording::values::{Access, Cell, Content, ValueEvent};
use crate::recording::{Recording, stream_name};
use crate::verdict::final_state::{FinalState, FinalValue};

/// A key may expire 500 ms early, and the cluster's clock differs from ours.
const EXPIRY_MARGIN_NS: u64 = SECOND_NS;

#[derive(Default)]
pub struct ValueVerdict {
    /// How many keys were checked in full.
    pub checked: u64,
    pub problems: Vec<String>,
    pub not_checked: Option<String>,
}

pub fn check(recording: &Recording, state: &FinalState, observed_ns: u64) -> ValueVerdict {
    let mut verdict = ValueVerdict::default();
    if let Some(cause) = recording.changes_any_value {
        verdict.not_checked = (!recording.value_records.is_empty())
            .then(|| format!("Values and locks: the check does not model {cause}."));
        return verdict;
    }
    let mut partial = Vec::new();
    for (key, last) in &state.values {
        let flushes = recording.flushes(key.database());
        let flushes = flushes.map(|note| ValueEvent {
            access: Access::Delete,
            sent_ns: note.sent_ns,
            ended_ns: note.applied_by_ns,
        });
        let events: Vec<_> = recording.values[key].iter().copied().chain(flushes).collect();
        let name = stream_name(key.database(), key.name());
        let has_sums = events.iter().any(|event| matches!(event.access, Access::Add(..)));
        let are_sums_known = has_sums && are_sums_known(&events, observed_ns);
        if let Some(at_ns) = first_wrong_read(&events, last, observed_ns) {
            verdict.problems.push(format!(
                "at {:.1} s, {name} did not hold what its acknowledged writes had left",
                seconds(at_ns)
            ));
        } else if are_sums_known && !has_right_sums(&events, last) {
            verdict
                .problems
                .push(format!("an increment, a push or a pop of {name} was lost or applied twice"));
        }
        if (has_sums && !are_sums_known) || events.iter().any(|event| event.access == Access::Other) {
            partial.push(name);
        } else {
            verdict.checked += 1;
        }
    }
    verdict.not_checked = partial.first().map(|example| {
let keys = count(partial.len() as u64);
format!("Some writes to {keys} of the values, such as {example}: the check does not model scripts, rarer commands, or resets of counters and lists.")
});
    verdict
}

/// Spans of time, which answer in logarithmic time whether one of them reaches into another span.
#[derive(Default)]
struct Spans(Vec<(u64, u64)>);

impl Spans {
    /// Must be called between the last push and the first query.
    fn index(&mut self) {
        self.0.sort_unstable();
        let mut greatest = 0;
        for (_, second) in &mut self.0 {
            greatest = greatest.max(*second);
            *second = greatest;
        }
    }

    /// The greatest second time among the spans whose first time is below `limit`.
    fn greatest_before(&self, limit: u64) -> Option<u64> {
        self.0[..self.0.partition_point(|(first, _)| *first < limit)].last().map(|(_, second)| *second)
    }
}

/// The ways in which a write can matter to a read.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Role {
    /// It may have stored this content in this cell, where `None` is any. Its span goes from its start to its end.
    Stores(Option<Cell>, Option<Content>),
    /// Its span goes from the earliest expiry to its end.
    SetsDeadline,
    /// The spans of these two go backwards, from the end to the start.
    Replaces(Option<Cell>),
    ClearsDeadline,
}

fn earliest_expiry_ns(sent_ns: u64, ms: u64) -> u64 {
    sent_ns.saturating_add(ms.saturating_mul(1_000_000).saturating_sub(EXPIRY_MARGIN_NS))
}

fn spans_by_role(events: &[ValueEvent]) -> BTreeMap<Role, Spans> {
    let initial = ValueEvent { access: Access::Delete, sent_ns: 0, ended_ns: 0 };
    let mut by_role: BTreeMap<Role, Spans> = BTreeMap::new();
    for &ValueEvent { access, sent_ns, ended_ns } in events.iter().chain([&initial]) {
        let forwards = (sent_ns, ended_ns);
        let backwards = (ended_ns, sent_ns);
        let roles = match access {
            Access::Read(..) | Access::UnknownPop(_) => Vec::new(),
            Access::Write(cell, content) => vec![
                (Role::Stores(Some(cell), Some(content)), forwards),
                (Role::Replaces(Some(cell)), backwards),
            ],
            Access::Add(cell, _) => vec![(Role::Stores(Some(cell), None), forwards)],
            Access::Delete => vec![
                (Role::Stores(None, Some(Content::Absent)), forwards),
                (Role::Replaces(None), backwards),
                (Role::ClearsDeadline, backwards),
            ],
            Access::Expire(ms) => vec![(Role::SetsDeadline, (earliest_expiry_ns(sent_ns, ms), ended_ns))],
            Access::Persist => vec![(Role::ClearsDeadline, backwards)],
            Access::Other => vec![(Role::Stores(None, None), forwards), (Role::SetsDeadline, forwards)],
        };
        for (role, span) in roles {
            by_role.entry(role).or_default().0.push(span);
        }
    }
    for spans in by_role.values_mut() {
        spans.index();
    }
    by_role
}

/// The final state counts as a read of every cell that was written.
fn first_wrong_read(events: &[ValueEvent], last: &FinalValue, observed_ns: u64) -> Option<u64> {
    let by_role = spans_by_role(events);
    let before = |role, limit| by_role.get(&role).and_then(|spans| spans.greatest_before(limit));
    let is_explained = |cell, content, sent_ns, ended_ns: u64| {
        // When the latest write began that had been acknowledged before the read. What had ended by then is gone.
        let replaced_ns =
            before(Role::Replaces(Some(cell)), sent_ns).max(before(Role::Replaces(None), sent_ns));
        let reaches = |role, from_ns: Option<u64>| before(role, ended_ns + 1) >= from_ns.or(Some(0));
        let stores = [(Some(cell), Some(content)), (Some(cell), None), (None, Some(content)), (None, None)];
        stores.into_iter().any(|(cell, content)| reaches(Role::Stores(cell, content), replaced_ns))
            || content == Content::Absent
                && reaches(Role::SetsDeadline, before(Role::ClearsDeadline, sent_ns))
    };
    // SET replaces a value of any type.
    let has_string = by_role.contains_key(&Role::Replaces(Some(Cell::STRING)));
    let wrong = events.iter().filter_map(|event| match event.access {
        Access::Read(cell, content) => {
            (!is_explained(cell, content, event.sent_ns, event.ended_ns)).then_some(event.ended_ns)
        }
        Access::Write(cell, _) if cell == Cell::STRING || !has_string => {
            let content = last.get(&cell).copied().unwrap_or(Content::Absent);
            (!is_explained(cell, content, observed_ns, observed_ns)).then_some(observed_ns)
        }
        _ => None,
    });
    wrong.min()
}

/// Whether all sums began at zero, and nothing else can have changed them since.
fn are_sums_known(events: &[ValueEvent], observed_ns: u64) -> bool {
    let mut cells = BTreeSet::from([Cell::STRING]);
    let mut first_ns = u64::MAX;
    for event in events {
        if let Access::Add(cell, _) = event.access {
            cells.insert(cell);
            first_ns = first_ns.min(event.sent_ns);
        }
    }
    events.iter().all(|event| match event.access {
        Access::Read(..) | Access::Add(..) | Access::UnknownPop(_) | Access::Persist => true,
        Access::Delete | Access::Write(_, Content::Number(0)) if event.ended_ns < first_ns => true,
        Access::Write(cell, _) => !cells.contains(&cell),
        Access::Expire(ms) => earliest_expiry_ns(event.sent_ns, ms) > observed_ns,
        Access::Delete | Access::Other => false,
    })
}

fn has_right_sums(events: &[ValueEvent], last: &FinalValue) -> bool {
    let mut bounds: BTreeMap<Cell, (i128, i128)> = BTreeMap::new();
    let mut may_be_missing = 0;
    for event in events {
        if let Access::Add(cell, amount) = event.access {
            let (least, most) = bounds.entry(cell).or_default();
            let if_not_applied = if event.ended_ns == u64::MAX { 0 } else { amount };
            *least += i128::from(amount.min(if_not_applied));
            *most += i128::from(amount.max(if_not_applied));
        } else if let Access::UnknownPop(count) = event.access {
            may_be_missing += i128::from(count);
        }
    }
    let mut missing = 0;
    for (cell, (least, most)) in &bounds {
        let sum = if let Some(Content::Number(sum)) = last.get(cell) { i128::from(*sum) } else { 0 };
        if sum > *most {
            return false;
        }
        missing += (least - sum).max(0);
    }
    missing <= may_be_missing
        && last.keys().all(|cell| cell.0 != ValueType::List || bounds.contains_key(cell))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::recording::script::{record, reply};
    use crate::verdict::final_state::final_value;

    /// `last` is the type of the script's only key, and the reply to a read of all of it.
    fn verdict(script: &str, last: &str) -> ValueVerdict {
        let recording = record(None, &format!("PING => +PONG; {script}"));
        let (kind, all) = last.split_once(' ').expect("a type and a reply");
        let last = final_value(ValueType::from_name(kind.as_bytes()).expect("a type"), &reply(all));
        let values = recording.values.keys().map(|key| (key.clone(), last.clone())).collect();
        check(&recording, &FinalState { values, ..FinalState::default() }, 100 * SECOND_NS)
    }

    #[test]
    fn lost_and_repeated_writes_are_found() {
        for (script, right, wrong) in [
            ("SET k a => +OK; SET k b => +OK", "string b", "string a"),
            ("SET k a => ?; SET k b => +OK", "string a", "string nil"),
            ("SET k a EX 5 => +OK; SET k b NX => nil", "string nil", "string b"),
            ("SET k a EX 5 => +OK; SET k b => +OK", "string b", "string nil"),
            ("SET k a => +OK; FLUSHALL => +OK", "string nil", "string a"),
            ("INCR k => :1; INCRBY k 5 => ?; INCR k => -CLUSTERDOWN x", "string 6", "string 7"),
            ("DEL k => :0; INCR k => :1; INCR k => :2", "string 2", "string 1"),
            ("HSET k f a g b => :2; HDEL k g => :1", "hash [f a]", "hash [f a g b]"),
            ("EXPIRE k 5 => :1; SADD k a b => :2; SREM k a => :1", "set []", "set [a]"),
            ("RPUSH k a a b => :3; BLPOP k 0 => [k a]", "list [a b]", "list [a a b]"),
            ("RPUSH k a b c => :3; LPOP k => ?", "list [b c]", "list [c]"),
        ] {
            assert_eq!(verdict(script, right).problems, [""; 0], "{script}");
            assert_eq!(verdict(script, wrong).problems.len(), 1, "{script}");
        }
    }

    #[test]
    fn a_lock_has_one_holder_and_a_read_is_not_stale() {
        for (script, is_right) in [
            ("SET k a NX EX 30 => +OK; SET k b NX => +OK", false),
            ("SET k a NX EX 1 => +OK; SET k b NX => +OK", true),
            ("SET k a NX EX 30 => +OK; DELEX k IFEQ a => :1; SET k b NX => +OK", true),
            ("SET k a NX EX 30 => +OK; DELEX k IFEQ c => :0; SET k b NX => +OK", false),
            ("SET k a NX EX 30 => +OK; EVAL redis.call('del',KEYS[1]) 1 k => nil; SET k b NX => +OK", true),
            ("SET k a => +OK; SET k b => +OK; GET k => a", false),
        ] {
            assert_eq!(verdict(script, "string b").problems.is_empty(), is_right, "{script}");
        }
    }

    #[test]
    fn what_a_script_may_have_changed_is_named() {
        for script in ["redis.call('del',KEYS[1]) 1 k => -ERR x", "redis.call('del',ARGV[1]) 0 k => nil"] {
            let verdict = verdict(&format!("SET k a => +OK; EVAL {script}"), "string nil");
            assert!(
                verdict.problems.is_empty() && verdict.checked == 0 && verdict.not_checked.is_some(),
                "{script}"
            );
        }
    }
}
