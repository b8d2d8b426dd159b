//! Counters, locks, other values and messages: each violation, beside the most similar records that are correct.

use rivermark_checkers::pubsub::{self, Committed, DISCONNECTED_WITHIN_NS, Message, PubSub, Subscriber};
use rivermark_checkers::values::counters::{self, Counter, Increment, Total};
use rivermark_checkers::values::locks::{self, Hold};
use rivermark_checkers::values::pops::{self, Call, Remainder, WorkList};
use rivermark_checkers::values::sequences::{self, Sequence, Step, View};
use rivermark_checkers::values::{Model, Reply};

#[test]
fn a_counter_has_each_acknowledged_increment_once() {
    let add = |amount, invoked_ns, value| Increment {
        amount,
        invoked_ns,
        answer: Some(Total { at_ns: invoked_ns + 5, value }),
    };
    let unknown = |amount, invoked_ns| Increment { amount, invoked_ns, answer: None };
    for (what, increments, is_correct) in [
        ("in turn", vec![add(1, 0, 1), add(7, 10, 8), add(0, 20, 8)], true),
        ("overtaken", vec![add(1, 0, 8), add(7, 3, 7)], true),
        ("overtaken after its reply", vec![add(1, 0, 8), add(7, 10, 7)], false),
        ("returned twice", vec![add(1, 0, 1), add(1, 0, 1)], false),
        ("applied twice", vec![add(7, 0, 14)], false),
        ("lost", vec![add(1, 0, 1), add(0, 10, 0)], false),
        ("unknown, and applied late", vec![unknown(7, 0), add(1, 10, 1), add(0, 20, 8)], true),
        ("unknown, and applied twice", vec![unknown(7, 0), unknown(9, 0), add(0, 20, 14)], false),
        ("unknown, and undone", vec![unknown(7, 0), add(0, 10, 7), add(1, 20, 1)], false),
        ("seen before it was sent", vec![add(0, 0, 7), unknown(7, 10)], false),
    ] {
        assert_eq!(
            counters::check(&Counter { increments, ..Counter::default() }).is_none(),
            is_correct,
            "{what}"
        );
    }
}

#[test]
fn a_lock_is_free_only_after_its_release_or_its_deadline() {
    let hold = |at| Hold {
        acquired_ns: at + 1,
        acquired_by_ms: Some(at + 1),
        deadline_ms: at + 100,
        confirmed_ns: at,
        ..Hold::default()
    };
    for (what, first, second, is_correct) in [
        ("held", hold(0), hold(50), false),
        ("expired", hold(0), hold(99), true),
        ("a clock that jumped", hold(0), Hold { acquired_by_ms: Some(100), ..hold(50) }, true),
        ("no reading of the clock", hold(0), Hold { acquired_by_ms: None, ..hold(50) }, true),
        ("released", Hold { released_ns: Some(51), ..hold(0) }, hold(50), true),
        ("released later", Hold { released_ns: Some(52), ..hold(0) }, hold(50), false),
        ("extended by a former holder", Hold { confirmed_ns: 210, ..hold(0) }, hold(200), false),
        ("lost at its deadline", Hold { lost_by_ms: Some(100), ..hold(0) }, hold(200), true),
        ("lost early", Hold { lost_by_ms: Some(99), ..hold(0) }, hold(200), false),
    ] {
        assert_eq!(locks::check(&[first, second]).is_empty(), is_correct, "{what}");
    }
}

fn commands(lines: &[&str]) -> Vec<Vec<String>> {
    lines.iter().map(|line| line.split(' ').map(str::to_owned).collect()).collect()
}

#[test]
fn a_reply_must_be_that_of_the_model() {
    let is_correct = |reply| {
        let answer = Some((1, vec![Reply::Integer(1), reply]));
        let step = Step { commands: commands(&["RPUSH list a", "GET list"]), invoked_ns: 0, answer };
        sequences::check(&Sequence { steps: vec![step], ..Sequence::default() }).is_none()
    };
    assert!(is_correct(Reply::Error("WRONGTYPE".to_owned())));
    assert!(!is_correct(Reply::Nil));
}

#[test]
fn a_view_shows_whole_steps_of_its_time() {
    let push = "RPUSH list a";
    let set = "SET done 1";
    let add = "XADD jobs 1-* field value";
    let steps = vec![
        Step { commands: commands(&[push]), invoked_ns: 10, answer: Some((20, vec![Reply::Integer(1)])) },
        Step { commands: commands(&[set, add]), invoked_ns: 30, answer: None },
    ];
    for (span_ns, applied, is_correct) in [
        (15..25, &[][..], true),
        (21..25, &[], false),
        (21..25, &[push, set, add], false),
        (90..99, &[push], true),
        (90..99, &[push, set, add], true),
        (90..99, &[push, set], false),
        (90..99, &[push, set, add, add], false),
        (90..99, &[push, "EXPIRE list 100"], false),
    ] {
        let mut model = Model::default();
        for words in &commands(applied) {
            model.apply(words);
        }
        let views = vec![View { source: "a backup", span_ns, contents: model.contents() }];
        let sequence = Sequence { steps: steps.clone(), views, ..Sequence::default() };
        assert_eq!(sequences::check(&sequence).is_none(), is_correct, "{applied:?}");
    }
}

#[test]
fn a_subscriber_gets_each_answered_message_or_is_disconnected() {
    let answered = |publisher, at_ns| Message {
        publisher,
        is_in_commit: false,
        invoked_ns: at_ns,
        answered_ns: Some(at_ns + 1),
    };
    let failed = Message { answered_ns: None, ..answered(1, 30) };
    let messages = vec![answered(1, 0), answered(1, 20), failed, answered(1, 40), answered(2, 50)];
    let soon = DISCONNECTED_WITHIN_NS;
    let late = DISCONNECTED_WITHIN_NS + 100;
    for (what, received, connected_ns, is_correct) in [
        ("all", vec![0, 1, 2, 3, 4], late, true),
        ("only those that are promised", vec![1, 3, 4], late, true),
        ("another publisher first, and the failed one last", vec![4, 1, 3, 2], late, true),
        ("disconnected", vec![1], soon, true),
        ("not disconnected", vec![1], late, false),
        ("a gap", vec![3, 4], soon, false),
        ("out of order", vec![3, 1, 4], soon, false),
        ("twice", vec![1, 2, 2, 3, 4], soon, false),
        ("never sent", vec![1, 3, 4, 5], soon, false),
    ] {
        let subscribers = vec![Subscriber { subscribed_ns: 10, connected_ns, received }];
        let found = pubsub::check(&PubSub { messages: messages.clone(), subscribers, logs: Vec::new() });
        assert_eq!(found.violations.is_empty(), is_correct, "{what}");
    }
}

#[test]
fn a_message_of_another_node_may_follow_a_gap_until_the_subscriber_is_disconnected() {
    let message = |is_in_commit, at_ns| Message {
        publisher: 1,
        is_in_commit,
        invoked_ns: at_ns,
        answered_ns: Some(at_ns + 1),
    };
    for (connected_ns, is_correct) in [(DISCONNECTED_WITHIN_NS, true), (DISCONNECTED_WITHIN_NS + 100, false)]
    {
        let found = pubsub::check(&PubSub {
            messages: vec![message(true, 20), message(false, 30)],
            subscribers: vec![Subscriber { subscribed_ns: 10, connected_ns, received: vec![1] }],
            logs: Vec::new(),
        });
        assert_eq!(found.violations.is_empty(), is_correct, "{connected_ns}");
    }
}

#[test]
fn the_messages_and_times_of_scripts_follow_their_commits_even_without_a_reply() {
    let unanswered = |publisher| Message { publisher, is_in_commit: true, invoked_ns: 20, answered_ns: None };
    for (what, received, times, is_correct) in [
        ("all", vec![2, 0, 1], [1, 2, 3], true),
        ("disconnected", vec![2], [1, 2, 3], true),
        ("a gap", vec![2, 1], [1, 2, 3], false),
        ("in the order of sending", vec![0, 1, 2], [1, 2, 3], false),
        ("not committed", vec![2, 3], [1, 2, 3], false),
        ("the same time", vec![], [1, 2, 2], false),
    ] {
        let committed = |(message, time)| Committed { message, script_time_us: Some(time) };
        let found = pubsub::check(&PubSub {
            messages: (0..4).map(unanswered).collect(),
            subscribers: vec![Subscriber { subscribed_ns: 10, connected_ns: 30, received }],
            logs: vec![[2, 0, 1].into_iter().zip(times).map(committed).collect()],
        });
        assert_eq!(found.violations.is_empty(), is_correct, "{what}");
    }
}

#[test]
fn a_pushed_element_is_popped_once_or_remains() {
    let of = |element: &str, at_ns| Call {
        element: Some(element.to_owned()),
        invoked_ns: at_ns,
        answered_ns: Some(at_ns + 5),
    };
    let unknown = || Call { element: None, invoked_ns: 10, answered_ns: None };
    for (what, pops, remaining, is_correct) in [
        ("one of each", vec![of("a", 10)], "b", true),
        ("popped twice", vec![of("a", 10), of("a", 20)], "b", false),
        ("popped, and still there", vec![of("a", 10)], "a b", false),
        ("popped during the view", vec![of("a", 99)], "a b", true),
        ("lost", vec![], "b", false),
        ("taken by an unknown pop", vec![unknown()], "b", true),
        ("an unknown pop took two", vec![unknown()], "", false),
        ("never pushed", vec![], "a b c", false),
    ] {
        let elements = remaining.split_whitespace().map(str::to_owned).collect();
        let remainders = vec![Remainder { source: "a backup", span_ns: 100..110, elements }];
        let list = WorkList { pushes: vec![of("a", 0), of("b", 0)], pops, remainders, ..WorkList::default() };
        assert_eq!(pops::check(&list).is_none(), is_correct, "{what}");
    }
}
