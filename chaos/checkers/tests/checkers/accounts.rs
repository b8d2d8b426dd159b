//! Audits of one group, written as `ACTION: ENTRIES | CURSOR | PENDING | ACCOUNT; …`.
//!
//! An action that ends with `?` has lost its reply. The account is offered, acknowledged, open, dead-lettered, discarded and lost.

use rivermark_checkers::accounts::Ownership::{self, DeadLetter as Owning, NoPolicy, Policy};
use rivermark_checkers::accounts::{
    Action, Audit, Case, Certainty, DeadLetter, GroupView, References, Step, View, check,
};
use rivermark_oracle::Account;
use rivermark_oracle::Invariant::{self, *};
use rivermark_types::EntryId;

/// Every script continues this one. Actions name the entry 1.
const DELIVERED: &str = "wait: |0|| 0 0 0 0 0 0; add: 1 |0|| 1 0 1 0 0 0; add: 1 2 |0|| 2 0 2 0 0 0; read: 1 2 |1| 1 | 2 0 2 0 0 0";

/// Each with the jobs of the dead letters that it leaves.
const CORRECT: &[(Ownership, &str, &[u64])] = &[
    (NoPolicy, "ack: 1 2 |1|| 2 1 1 0 0 0; noack: 1 2 |2|| 2 2 0 0 0 0; force: 1 2 |2| 1 | 3 2 1 0 0 0", &[]),
    (
        NoPolicy,
        "setid: 1 2 |2| 1 | 2 0 1 0 1 0; setid: 1 2 |0| 1 | 4 0 3 0 1 0; read: 1 2 |1| 1 | 4 0 2 0 2 0",
        &[],
    ),
    (NoPolicy, "delconsumer?: 1 2 |1|| 2 0 1 0 1 0", &[]),
    (NoPolicy, "trim: |1| 1 | 2 0 1 0 0 1; ack: |1|| 2 1 0 0 0 1", &[]),
    (Policy, "delconsumer: 1 2 |1| 1 | 2 0 2 0 0 0; trim: 2 |1|| 2 0 1 0 0 1", &[]),
    (Owning, "trim: 2 |1| 1 | 2 0 2 0 0 0; wait: 2 |1|| 2 0 1 1 0 0", &[1]),
    (Owning, "trim: 2 |1| 1 | 2 0 2 0 0 0; delete: 2 |1| 1 | 2 0 2 0 0 0; wait: 2 |1|| 2 0 1 0 1 0", &[]),
    (
        Owning,
        "wait: 1 2 |1|| 2 0 1 1 0 0; redrive: 1 2 |1| 1 | 3 0 2 1 0 0; delref: 2 |1| 1 | 3 0 2 1 0 0",
        &[],
    ),
    (Owning, "delref: |1|| 2 0 0 0 1 1", &[]),
    (
        Owning,
        "wait: 1 2 |1|| 2 0 1 1 0 0; redrive: 1 2 |1| 1 | 3 0 2 1 0 0; trim: 2 |1| 1 | 3 0 2 1 0 0",
        &[],
    ),
    (Owning, "wait: 1 2 |1|| 2 0 1 1 0 0; discard: 1 2 |1|| 2 0 1 1 0 0", &[]),
    (
        Owning,
        "dump: 1 2 |1| 1 | 2 0 2 0 0 0; wait: 1 2 |1|| 2 0 1 1 0 0; restore: 1 2 |1| 1 | 2 0 2 0 0 0",
        &[1],
    ),
    (Owning, "begin: 1 2 |1| 1 | 2 0 2 0 0 0; ack: 1 2 |1|| 1 0 1 0 0 0; end: 1 2 |1|| 1 0 1 0 0 0", &[]),
];

fn step(ownership: Ownership, line: &str) -> Step {
    let (command, state) = line.trim().split_once(':').expect("an action");
    let parts: Vec<Vec<u64>> = state.split('|').map(numbers).collect();
    let group = 0;
    let job = id(1);
    let cursor = id(parts[1][0]);
    let action = match command.trim_end_matches('?') {
        "wait" => Action::Other,
        "add" => Action::Add { payload: *parts[0].last().expect("an entry"), trims: true },
        "full" => Action::Full,
        "refused" => Action::Refused,
        "read" | "noack" => {
            Action::Read { group, is_noack: command == "noack", delivered: Some(vec![cursor]) }
        }
        "ack" => Action::Ack { group, ids: vec![job] },
        "force" => Action::ForceClaim { group, id: job },
        "setid" => Action::SetId { group },
        "delconsumer" => Action::DeleteConsumer { group, consumer: "a".to_owned() },
        "trim" => Action::Trim(References::Keep),
        "delref" => Action::Trim(References::Drop),
        "delete" => Action::Delete(job, References::Keep),
        "redrive" => Action::Redrive { group, jobs: vec![job], may_repeat: false },
        "discard" => Action::Discard { group, job },
        "dump" => Action::Dump,
        "restore" => Action::Restore,
        "begin" => Action::BeginImport,
        "end" => Action::EndImport,
        _ => panic!("no action {command}"),
    };
    let certainty = match command {
        "wait" | "redrive" | "discard" => Certainty::WithTimers,
        _ if command.ends_with('?') => Certainty::ReplyLost,
        _ => Certainty::Isolated,
    };
    let pending = parts[2].iter().map(|ms| (id(*ms), "a".to_owned())).collect();
    let account = account(&parts[3]).expect("six numbers");
    let groups = vec![GroupView { ownership, cursor, pending, account, ..GroupView::default() }];
    let view =
        View { entries: parts[0].iter().map(|ms| (id(*ms), *ms)).collect(), groups, ..View::default() };
    Step { time_ns: 0, command: command.to_owned(), action, certainty, view }
}

fn audit(ownership: Ownership, script: &str, dead: &[u64]) -> Audit {
    Audit {
        keys: Vec::new(),
        may_lack_memory: false,
        steps: DELIVERED.split(';').chain(script.split(';')).map(|line| step(ownership, line)).collect(),
        dead_letters: Some(
            dead.iter().map(|ms| DeadLetter { group: 0, job: id(*ms), payload: *ms }).collect(),
        ),
    }
}

#[track_caller]
fn assert_finds(audit: &Audit, expected: Option<Invariant>) {
    let found = check(audit).0.violations;
    assert_eq!(found.first().map(|violation| violation.invariant), expected, "{audit}{found:?}");
}

#[test]
fn a_trimmed_job_is_lost_only_if_memory_may_lack_a_copy_for_each_group() {
    let mut lost = audit(Owning, "trim: 2 |1| 1 | 2 0 2 0 0 0; wait: 2 |1|| 2 0 1 0 0 1", &[]);
    lost.may_lack_memory = true;
    assert_finds(&lost, Some(AccountExact));
    for step in &mut lost.steps {
        step.view.groups.push(step.view.groups[0].clone());
    }
    // The script reads in the first group only.
    let second_read = Step {
        action: Action::Read { group: 1, is_noack: false, delivered: Some(vec![id(1)]) },
        ..lost.steps[3].clone()
    };
    lost.steps[3].view.groups[1] = lost.steps[2].view.groups[1].clone();
    lost.steps.insert(4, second_read);
    assert_finds(&lost, None);
    lost.may_lack_memory = false;
    assert_finds(&lost, Some(AccountExact));
}

#[test]
fn correct_accounts_are_equal_in_every_view() {
    for (ownership, script, dead) in CORRECT {
        let audit = audit(*ownership, script, dead);
        assert_finds(&audit, None);
        assert_eq!(check(&audit).1.get(Case::Equal), audit.steps.len() as u64, "{script}");
    }
}

/// The server's own check of the balance would notice none of these.
#[test]
fn an_offer_that_is_invented_or_booked_under_another_end_is_found() {
    for (ownership, script, dead) in CORRECT {
        let correct = audit(*ownership, script, dead);
        for (index, step) in correct.steps.iter().enumerate() {
            let Account { offered, acknowledged, open, dead_lettered, discarded, lost, .. } =
                step.view.groups[0].account;
            let right = [offered, acknowledged, open, dead_lettered, discarded, lost];
            let moves = (0..6).flat_map(|from| (1..6).map(move |to| (from, to)));
            for (from, to) in moves.filter(|(from, to)| from != to && right[*from] > 0) {
                let mut wrong = right;
                let mut audit = correct.clone();
                wrong[from] = if from == 0 { offered + 1 } else { right[from] - 1 };
                wrong[to] += 1;
                audit.steps[index].view.groups[0].account = account(&wrong).expect("six numbers");
                assert_finds(&audit, Some(AccountExact));
            }
        }
    }
}

#[test]
fn a_missing_repeated_or_changed_dead_letter_is_found() {
    for (ownership, script, dead) in CORRECT {
        assert_finds(&audit(*ownership, script, &[*dead, &[1]].concat()), Some(JobOwned));
        if !dead.is_empty() {
            assert_finds(&audit(*ownership, script, &[]), Some(JobOwned));
            let dead_letters = Some(vec![DeadLetter { group: 0, job: id(1), payload: 2 }]);
            assert_finds(&Audit { dead_letters, ..audit(*ownership, script, dead) }, Some(JobOwned));
        }
    }
}

#[test]
fn a_job_neither_vanishes_nor_appears_without_a_cause() {
    for (ownership, script, expected) in [
        (Policy, "wait: 1 2 |1|| 2 0 1 0 0 1", JobOwned),
        (Policy, "delconsumer: 1 2 |1|| 2 0 1 0 1 0", JobOwned),
        (Owning, "trim: 2 |1|| 2 0 1 0 0 1", AccountExact),
        (Owning, "wait: 1 |1| 1 | 2 0 1 0 0 1", RetentionExact),
        (Owning, "wait: 1 2 |1|| 2 0 1 1 0 0; redrive: 1 2 |1|| 2 0 1 1 0 0", JobOwned),
        (Owning, "wait: 1 2 |1|| 2 0 1 1 0 0; redrive: 1 2 3 |1|| 3 0 2 1 0 0", OnlyAttempted),
        (Owning, "wait: 1 2 |1|| 2 0 1 1 0 0; wait: 1 2 |1| 1 | 3 0 2 1 0 0", PendingExact),
        (Owning, "full: 1 2 |1| 1 | 2 0 2 0 0 0", RefusedHasNoEffect),
        (Owning, "refused: 1 2 |2| 1 2 | 2 0 2 0 0 0", RefusedHasNoEffect),
    ] {
        assert_finds(&audit(ownership, script, &[]), Some(expected));
    }
}

#[test]
fn full_error_keeps_unfinished_jobs() {
    for (script, expected) in [
        ("full: 1 2 |1| 1 | 2 0 2 0 0 0", None),
        ("full: 2 |1| 1 | 2 0 2 0 0 0", Some(RefusedHasNoEffect)),
        ("add: 2 3 |1| 1 | 3 0 3 0 0 0", Some(RetentionExact)),
        ("ack: 1 2 |1|| 2 1 1 0 0 0; add: 2 3 |1|| 3 1 2 0 0 0", None),
    ] {
        let mut audit = audit(Owning, script, &[]);
        for step in &mut audit.steps {
            step.view.has_full_error = true;
        }
        assert_finds(&audit, expected);
    }
}

#[test]
fn a_timer_may_come_before_a_command_whose_reply_was_lost() {
    let late = audit(Owning, "ack?: 1 2 |1|| 2 0 1 1 0 0; noack: 1 2 |2|| 2 1 0 1 0 0", &[1]);
    assert_finds(&late, None);
    assert_eq!([Case::InDoubt, Case::JobsInDoubt].map(|case| check(&late).1.get(case)), [1, 1]);
    assert_finds(&audit(Owning, "ack?: 1 2 |1|| 2 1 1 1 0 0", &[1]), Some(AccountExact));
    assert_finds(&audit(Owning, "ack?: 1 2 |1|| 1 0 1 0 0 0", &[]), Some(AccountExact));
}

/// All entries have one key. `queued` has the unstarted jobs after each step of the script, and how many the server calls queued.
fn ordered(script: &str, queued: &[(&[u64], u64)]) -> Audit {
    let mut audit = audit(Policy, script, &[]);
    let all = [(&[][..], 0); 4].into_iter().chain(queued.iter().copied());
    for (step, (unstarted, queued)) in audit.steps.iter_mut().zip(all) {
        let group = &mut step.view.groups[0];
        group.order_modulus = Some(1);
        group.max_queued = 9;
        group.queued = queued;
        group.unstarted = unstarted.iter().copied().map(id).collect();
    }
    audit
}

#[test]
fn a_job_waits_for_its_predecessor_even_if_that_is_offered_again() {
    let read = "read: 1 2 |2| 1 2 | 2 0 2 0 0 0";
    let waits = (&[2][..], 1);
    let none = (&[][..], 0);
    assert_finds(&ordered(read, &[waits]), None);
    assert_finds(&ordered(read, &[none]), Some(KeyOrder));
    assert_finds(&ordered(read, &[(&[2], 0)]), Some(KeyOrder));
    assert_finds(&ordered(&format!("{read}; ack: 1 2 |2| 2 | 2 1 1 0 0 0"), &[waits, none]), None);
    assert_finds(
        &ordered(&format!("{read}; setid: 1 2 |0| 1 | 4 0 3 0 1 0"), &[waits, none]),
        Some(JobOwned),
    );
    let stays = format!("{read}; setid: 1 2 |0| 1 2 | 4 0 4 0 0 0; ack: 1 2 |0| 2 | 4 1 3 0 0 0");
    assert_finds(&ordered(&stays, &[waits, waits, waits]), None);
    assert_finds(&ordered(&stays, &[waits, waits, none]), Some(KeyOrder));
    let was_ready = format!("{read}; ack: 1 2 |2| 2 | 2 1 1 0 0 0; setid: 1 2 |0| 2 | 4 1 3 0 0 0");
    assert_finds(&ordered(&was_ready, &[waits, (&[2], 0), waits]), None);
    assert_finds(&ordered(&was_ready, &[waits, (&[2], 0), (&[2], 0)]), Some(KeyOrder));
}

#[test]
fn the_end_of_an_import_queues_no_ready_job() {
    let script = "read: 1 2 |2| 1 2 | 2 0 2 0 0 0; ack: 1 2 |2| 2 | 2 1 1 0 0 0;
                  begin: 1 2 |2| 2 | 1 0 1 0 0 0; end: 1 2 |2| 2 | 1 0 1 0 0 0";
    let waits = (&[2][..], 1);
    let ready = (&[2][..], 0);
    assert_finds(&ordered(script, &[waits, ready, ready, ready]), None);
    assert_finds(&ordered(script, &[waits, ready, ready, waits]), Some(KeyOrder));
}

#[test]
fn an_entry_that_does_not_match_is_filtered() {
    // The filter is set after the first delivery. With a modulus of 1 it matches every key, and 7 has none.
    let filtered = |script: &str, count| {
        let mut audit = audit(Policy, &format!("add: 1 2 7 |1| 1 | 3 0 3 0 0 0; {script}"), &[]);
        let last = audit.steps.last_mut().expect("a step");
        (last.view.groups[0].filter_modulus, last.view.groups[0].account.filtered) = (Some(1), count);
        let delivered = last.view.groups[0].pending.keys().copied().skip(1).collect();
        last.action = Action::Read { group: 0, is_noack: false, delivered: Some(delivered) };
        audit
    };
    assert_finds(&filtered("read: 1 2 7 |7| 1 2 | 3 0 2 0 0 0", 1), None);
    assert_finds(&filtered("read: 1 2 7 |7| 1 2 | 3 0 2 0 1 0", 0), Some(AccountExact));
    assert_finds(&filtered("read: 1 2 7 |7| 1 2 7 | 3 0 3 0 0 0", 0), Some(FilterExact));
}

fn id(ms: u64) -> EntryId {
    EntryId::new(ms, 0)
}

/// From the numbers in the order of XINFO POLICY. The last may be missing.
fn account(numbers: &[u64]) -> Option<Account> {
    let &[offered, acknowledged, open, dead_lettered, discarded, lost, ref rest @ ..] = numbers else {
        return None;
    };
    Some(Account { offered, acknowledged, open, dead_lettered, discarded, lost, filtered: rest.iter().sum() })
}

fn numbers(text: &str) -> Vec<u64> {
    text.split_whitespace().filter_map(|word| word.parse().ok()).collect()
}
