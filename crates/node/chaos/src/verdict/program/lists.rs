//! The verdict on a program that keeps its jobs in lists.

use std::collections::{BTreeMap, BTreeSet};

use rivermark_commands::value::ValueType;
use rivermark_output::human::count;
use rivermark_types::StreamKey;

use super::{Finding, FindingKind, ProgramRun, moment};
use crate::fault::FaultKind;
use crate::recording::values::{Access, Cell, Content};
use crate::recording::{Recording, name};
use crate::verdict::final_state::{FinalState, FinalValue};
use crate::verdict::fixes;

const LISTS_NAMED_MAX: usize = 5;

pub(super) fn lost_pops(recording: &Recording, run: &ProgramRun<'_>) -> Option<Finding> {
    // The end of the run cuts off the later ones.
    let during_faults = recording.lost_pops.iter().filter(|(at_ns, _)| *at_ns <= run.healed_ns);
    let cases = during_faults
        .map(|(at_ns, name)| (*at_ns, format!("{} {}", name.to_uppercase(), moment(*at_ns, run.faults))));
    let summary = |pops| format!("{pops} removed elements that never reached the program");
    Finding::new(FindingKind::Lost, cases.collect(), ["pop", "pops"], summary, fixes::move_instead_of_pop())
}

/// The elements that were moved until `healed_ns` without the program learning of it, and that are still there: when, and to which list.
pub fn stranded_elements<'a>(
    recording: &'a Recording,
    values: &BTreeMap<StreamKey, FinalValue>,
    healed_ns: u64,
) -> Vec<(u64, &'a StreamKey)> {
    let mut stranded = Vec::new();
    for (list, route) in recording.moves.in_doubt() {
        let Some(left) = values.get(list) else { continue };
        let known = route.lost.iter().filter(|(cell, at_ns)| left.contains_key(cell) && **at_ns <= healed_ns);
        stranded.extend(known.map(|(_, at_ns)| (*at_ns, list)));

        if recording.script_keys.contains(list) {
            continue;
        }
        // An element that no reply has named came with a move that had none. Each later move may account for one.
        let events = recording.values.get(list).into_iter().flatten();
        let named: BTreeSet<Cell> = events
            .filter_map(|event| if let Access::Add(cell, 1..) = event.access { Some(cell) } else { None })
            .collect();
        let unexplained = left.keys().filter(|cell| !named.contains(cell)).count();
        let (early, late): (Vec<u64>, Vec<u64>) =
            route.unanswered_ns.iter().partition(|at_ns| **at_ns <= healed_ns);
        stranded.extend(
            early.into_iter().take(unexplained.saturating_sub(late.len())).map(|at_ns| (at_ns, list)),
        );
    }
    stranded.sort_unstable();
    stranded
}

pub(super) fn stranded(recording: &Recording, state: &FinalState, run: &ProgramRun<'_>) -> Option<Finding> {
    // A program that was cut short has had no time to recover them.
    if !run.has_settled && !run.exits.iter().any(|exit| exit.status.success()) {
        return None;
    }
    let cases =
        stranded_elements(recording, &state.values, run.healed_ns).into_iter().map(|(at_ns, list)| {
            (at_ns, format!("in {}, moved {}", name(list.name()), moment(at_ns, run.faults)))
        });
    let summary =
        |elements| format!("{elements} stranded: the reply to the move was lost, and nothing took them back");
    Finding::new(
        FindingKind::Stranded,
        cases.collect(),
        ["element is", "elements are"],
        summary,
        fixes::recover_moved(),
    )
}

/// An injected resharding separates keys that the program's own layout keeps together.
pub(super) fn crossings(recording: &Recording, run: &ProgramRun<'_>) -> Option<Finding> {
    let resharding = run.faults.iter().find(|fault| fault.name == FaultKind::Reshard.to_string());
    let until_ns = resharding.map_or(u64::MAX, |fault| fault.injected_ns);
    let cases =
        recording.error_replies.crossings.iter().filter(|(at_ns, _)| run.has_schedule && *at_ns < until_ns);
    let cases = cases.map(|(at_ns, command)| (*at_ns, format!("{command} {}", moment(*at_ns, run.faults))));
    let summary = |commands| format!("{commands} got CROSSSLOT, and did nothing");
    Finding::new(
        FindingKind::CrossSlot,
        cases.collect(),
        ["command", "commands"],
        summary,
        fixes::use_one_shard(),
    )
}

/// Only the program knows whether these elements are jobs.
pub(super) fn left_by_scripts(recording: &Recording, state: &FinalState) -> Option<String> {
    let describe = |key: &StreamKey| {
        let elements = state.values.get(key)?.iter().map(|(cell, content)| match (cell.0, content) {
            (ValueType::List, Content::Number(count)) => count.unsigned_abs(),
            _ => 0,
        });
        let length: u64 = elements.sum();
        (length > 0).then(|| format!("{} in {}", count(length), name(key.name())))
    };
    let mut lists: Vec<String> = recording.script_keys.iter().filter_map(describe).collect();
    if lists.len() > LISTS_NAMED_MAX {
        lists.truncate(LISTS_NAMED_MAX);
        lists.push("and others".to_owned());
    }
    (!lists.is_empty())
        .then(|| format!("the elements that are left in lists that scripts used: {}", lists.join(", ")))
}

#[cfg(test)]
mod tests {
    use rivermark_types::DatabaseIndex;

    use super::*;
    use crate::clock::SECOND_NS;
    use crate::fault::FaultSpan;
    use crate::recording::script::{record, reply};
    use crate::verdict::final_state::final_value;

    fn with_list(key: &'static str, elements: &str) -> FinalState {
        let key = StreamKey::new(DatabaseIndex::default(), key.into());
        FinalState {
            values: [(key, final_value(ValueType::List, &reply(elements)))].into(),
            ..FinalState::default()
        }
    }

    #[test]
    fn an_element_is_stranded_if_the_program_never_learnt_of_its_move() {
        let run = ProgramRun { healed_ns: 3 * SECOND_NS, has_settled: true, ..ProgramRun::default() };
        for (replies, left, expected) in [
            ("!a b c", "[a]", 1),
            ("!a b c", "[]", 0),
            ("a b c", "[c]", 0),
            ("!a a c", "[a]", 0),
            ("a b c !d", "[d]", 0),
            ("? b c", "[a c]", 1),
            ("? b c", "[c]", 0),
            ("? b c ?", "[d]", 0),
        ] {
            let moves: Vec<_> =
                replies.split(' ').map(|it| format!("BLMOVE todo doing LEFT LEFT 1 => {it}")).collect();
            let found = stranded(&record(None, &moves.join("; ")), &with_list("doing", left), &run);
            assert_eq!(found.map_or(0, |finding| finding.count), expected, "{replies} leaves {left}");
        }
        let take = "LMOVE todo doing LEFT LEFT";
        let recovery = format!("{take} => a; LMOVE doing todo LEFT LEFT => !a; {take} => b");
        assert_eq!(stranded(&record(None, &recovery), &with_list("todo", "[a]"), &run), None);
    }

    #[test]
    fn crossslot_is_the_only_error_that_is_a_finding() {
        let recording = record(
            None,
            "GET a => -WRONGTYPE x; MULTI => +OK; LMOVE a b LEFT LEFT => +QUEUED; EXEC => -CROSSSLOT x; NOPE => -ERR x",
        );
        let commands: Vec<_> = recording.error_replies.all().into_iter().map(|kind| kind.command).collect();
        assert_eq!(commands, ["EXEC", "NOPE", "GET"]);
        let run = ProgramRun { has_schedule: true, ..ProgramRun::default() };
        assert_eq!(crossings(&recording, &run).expect("a finding").examples, ["EXEC a b at 3.0 s"]);

        assert_eq!(crossings(&recording, &ProgramRun::default()), None);
        let resharding = FaultSpan {
            name: FaultKind::Reshard.to_string(),
            description: String::new(),
            node: None,
            injected_ns: SECOND_NS,
            node_down_until_ns: None,
            healed_ns: 2 * SECOND_NS,
        };
        assert_eq!(crossings(&recording, &ProgramRun { faults: &[resharding], ..run }), None);
    }

    #[test]
    fn a_list_that_scripts_used_is_named_unless_it_is_empty() {
        let recording = record(None, "EVAL x 1 active => :1");
        let named = left_by_scripts(&recording, &with_list("active", "[a a b]")).expect("a list");
        assert!(named.ends_with("3 in active"), "{named}");
        assert_eq!(left_by_scripts(&recording, &with_list("active", "[]")), None);
    }
}
