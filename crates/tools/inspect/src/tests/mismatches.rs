//! Policies that do not fit their streams.

use rivermark_types::versions;

use crate::policy::{PolicyChange, TrialRequest};
use crate::tests::Replica;
use crate::{BacklogState, Bottleneck, Mismatch, Parameters};

const READ: &str = "XREADGROUP GROUP g c STREAMS s >";

fn with(option: &str, value: &str) -> Replica {
    let mut replica = Replica::with("XGROUP CREATE s g 0 MKSTREAM");
    replica.upgrade_to(versions::FIELD_COUNTS).apply([vec![
        "XGROUP",
        "SETPOLICY",
        "s",
        "g",
        "ACKWAIT",
        "1h",
        option,
        value,
    ]]);
    replica
}

fn feed(replica: &mut Replica, count: usize, fields: &str) -> Option<Mismatch> {
    let row = replica.run(&format!("XADD s * {fields};").repeat(count)).run(READ).group();
    assert_eq!(row.state, if row.mismatch.is_some() { BacklogState::Failing } else { BacklogState::Ok });
    row.mismatch
}

#[test]
fn a_missing_field_is_noticed_at_once_and_after_a_rename() {
    for (option, value, mismatch) in [
        ("FILTER", "type=a", Mismatch::FilterField),
        ("FILTERPATH", "type=a", Mismatch::FilterField),
        ("ORDERFIELD", "type", Mismatch::OrderField),
    ] {
        let mut replica = with(option, value);
        let states = [(4, "kind a"), (1, "kind a"), (50, "type a"), (19, "kind a"), (1, "kind a")]
            .map(|(count, fields)| feed(&mut replica, count, fields));
        assert_eq!(states, [None, Some(mismatch), None, None, Some(mismatch)], "{option}");
        assert_eq!(
            replica.restart_after(1).run("XGROUP SETPOLICY s g PREFETCH 1000").scan().totals().mismatches
                [&mismatch],
            1
        );
        // The order cannot change while entries are queued.
        replica.run("XTRIM s MAXLEN 0 DELREF");
        assert_eq!(
            replica
                .run(&format!("XGROUP SETPOLICY s g {option} {}", value.replace("type", "kind")))
                .group()
                .mismatch,
            None
        );
    }
}

#[test]
fn a_filter_in_another_syntax_is_noticed_until_it_matches() {
    for values in [
        "order.>",
        "order.#",
        "order%",
        "a|b",
        "a OR b",
        "a;b",
        "[a,b]",
        "{a,b}",
        "(a,b)",
        "!a",
        "“a”",
        "order.paid b",
        "Order.*",
    ] {
        assert_eq!(
            feed(&mut with("FILTER", &format!("type={values}")), 1, "type order.paid"),
            Some(Mismatch::FilterSyntax),
            "{values}"
        );
    }
    let of_array = feed(&mut with("FILTERPATH", "body.tags=a"), 1, r#"body {"tags":["a"]}"#);
    assert_eq!(of_array, Some(Mismatch::FilterSyntax));
    let mut literal = with("FILTER", "type=a|b");
    assert_eq!([feed(&mut literal, 1, "type a|b"), feed(&mut literal, 99, "type a")], [None, None]);
}

#[test]
fn rare_values_and_fields_are_no_problem() {
    assert_eq!(feed(&mut with("FILTER", "city=New York"), 2000, "city Rome"), None);
    assert_eq!(feed(&mut with("FILTERPATH", "body.items[*].tag=a"), 30, r#"body {"items":[]}"#), None);
    let mut replica = with("FILTER", "urgent=yes");
    feed(&mut replica, 100, "n 1");
    let states = [(1, "urgent yes"), (999, "n 1"), (1, "n 1")]
        .map(|(count, fields)| feed(&mut replica, count, fields));
    assert_eq!(states, [None, None, Some(Mismatch::FilterField)]);
}

#[test]
fn queued_entries_count_once_they_are_delivered() {
    let mut replica = with("ORDERFIELD", "k");
    replica.run(&(1..=9).map(|id| format!("XADD s {id} k a;")).collect::<String>());
    let steps = [READ, "XACK s g 1", READ, "XACK s g 2; XCLAIM s g d 0 3", "XTRIM s MAXLEN 0"];
    assert_eq!(steps.map(|step| replica.run(step).group().delivered), [1, 1, 2, 3, 3].map(Some));
}

#[test]
fn the_bottleneck_follows_from_the_states_of_the_jobs() {
    for (option, value, expected) in [
        ("ORDERFIELD", "k", Bottleneck::Order),
        ("MAXPENDING", "1", Bottleneck::MaxPending),
        ("PREFETCH", "1", Bottleneck::Consumers),
        ("BACKOFF", "1h", Bottleneck::Retries),
    ] {
        let mut replica = with(option, value);
        replica.run("XADD s 1 k a; XADD s 2 k a; XADD s 3 k a").run(READ).run("XNACK s g FAIL IDS 2 2 3");
        assert_eq!(replica.group().bottleneck, expected, "{option}");
    }
}

#[test]
fn a_trial_guesses_what_was_meant() {
    let mut replica =
        Replica::with(&r#"XADD s * type order.paid customer_id 7 body {"user":{"plan":"pro"},"tags":["a"]} data {"t":1,"x":NaN};"#.repeat(150));
    let mut warning = |option, value: &str| {
        let change =
            PolicyChange::parse("policy/set", &Parameters::parse(b"stream=s&group=g").with(option, value))
                .expect(value);
        replica.peek().trial(&TrialRequest::of(&change).expect("a trial")).expect("a stream").pop()
    };
    for (option, value, meant) in [
        ("filter", "tpye=order.*", "filter `type=order.*`"),
        ("filter", "type=order.>", "filter `type=order.*`"),
        ("filter", "type=refund|order.paid", "filter `type=refund,order.paid`"),
        ("filter", "type=order.payd", "filter `type=order.paid`"),
        ("filter", "body.user.plan = pro", "filterpath `body.user.plan=pro`"),
        ("filterpath", "body.tags=a", "filterpath `body.tags[*]=a`"),
        ("orderfield", "customerId", "orderfield `customer_id`"),
        ("orderfield", "plan", "orderpath `body.user.plan`"),
        ("orderpath", "body.usr.plan", "orderpath `body.user.plan`"),
    ] {
        let message = warning(option, value).expect(value).message;
        assert!(
            message.contains("matches 0 of 100") && message.ends_with(&format!("did you mean {meant}?")),
            "{message}"
        );
    }
    assert!(
        warning("orderpath", "data.t").expect("a warning").message.ends_with("no valid JSON object or array")
    );
    assert!(warning("orderpath", "body.q").expect("a warning").message.ends_with("none has that field"));
    assert!(!warning("filter", "type=refund").expect("a warning").is_likely_mistake);
    assert_eq!([warning("filterpath", "$.user.plan=p*"), warning("orderfield", "type")], [None, None]);
}
