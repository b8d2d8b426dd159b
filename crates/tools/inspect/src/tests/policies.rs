//! Options as people type them, the commands of a change, and the search for dead letters.

use crate::peek::Peek;
use crate::policy::{
    DeadLetters, DeadLettersRequest, PolicyChange, PolicyOption, PolicyReport, PolicyTarget, Value,
};
use crate::{Failure, Parameters, Text, Visibility};
use proptest::prelude::*;
use rivermark_commands::NoBlobs;
use rivermark_types::UnixMillis;
use rivermark_types::limits::POLICY_MS_MAX;

use crate::tests::Replica;

pub(super) fn peek<T>(replica: &mut Replica, visible: &[Visibility], read: impl FnOnce(Peek<'_>) -> T) -> T {
    replica.scan();
    let table = replica.table.as_ref().expect("scanned");
    let now = UnixMillis::new(replica.now);
    let may = &|visibility, _, _: &[u8]| visible.contains(&visibility);
    read(Peek { machine: &replica.machine, blobs: &NoBlobs, table, now, may })
}

fn report(replica: &mut Replica, target: &PolicyTarget) -> Result<PolicyReport, Failure> {
    peek(replica, &Visibility::ALL, |peek| peek.policy(target, 1))
}

pub(super) fn change(url: &str) -> Result<PolicyChange, Failure> {
    let (route, query) = url.split_once('?').expect(url);
    PolicyChange::parse(route, &Parameters::parse(query.as_bytes()))
}

/// The commands of a change, separated by semicolons.
fn commands(replica: &mut Replica, url: &str) -> Result<String, Failure> {
    let change = change(url)?;
    let current = change.target().and_then(|target| report(replica, target).ok());
    let line = |words: &Vec<Text>| words.iter().map(Text::to_string).collect::<Vec<_>>().join(" ");
    Ok(change.commands(current.as_ref())?.iter().map(line).collect::<Vec<_>>().join("; "))
}

fn queue() -> Replica {
    Replica::with(
        "XGROUP CREATE s plain 0 MKSTREAM; XGROUP CREATE s g 0; XGROUP SETPOLICY s g ACKWAIT 5000 MAXDELIVER 3 DEADLETTER d",
    )
}

#[test]
fn values_are_read_as_people_type_them() {
    for (option, typed, shown) in [
        (PolicyOption::AckWait, "90 seconds", "1m30s"),
        (PolicyOption::AckWait, "0.25s", "250ms"),
        (PolicyOption::Backoff, "0, 1s,1.5 h", "0s,1s,1h30m"),
        (PolicyOption::Backoff, "", "0s"),
        (PolicyOption::CloseWait, "OFF", "off"),
        (PolicyOption::Prefetch, " 10 ", "10"),
        (PolicyOption::RetainAge, "2w", "14d"),
        (PolicyOption::RetainBytes, "1.5 GB", "1536mb"),
        (PolicyOption::RetainBytes, "2g", "2g"),
        (PolicyOption::RetainBytes, "1025", "1025b"),
        (PolicyOption::RetainAcked, "false", "no"),
        (PolicyOption::DelayField, " a\n", r" a\n"),
    ] {
        assert_eq!(option.parse(&Text::of(typed)).map(|value| option.show(&value)), Ok(shown.to_owned()));
    }
    for (option, typed, error) in [
        (PolicyOption::AckWait, "30000", "needs a unit"),
        (PolicyOption::AckWait, "99ms", "between 100ms and 30d"),
        (PolicyOption::AckWait, "30d1ms", "between 100ms and 30d"),
        (PolicyOption::CloseWait, "1us", "between 1ms and 30d"),
        (PolicyOption::RetainAge, "1500ms", "multiple of 1s"),
        (PolicyOption::Backoff, "1s,,2s", "not a duration"),
        (PolicyOption::Backoff, &["1s"; 17].join(","), "at most 16"),
        (PolicyOption::MaxDeliver, "1000001", "0 to 1000000"),
        (PolicyOption::RetainBytes, "1 gbit", "not a size"),
        (PolicyOption::RetainAge, "6M", "6m for minutes, or 180d for months"),
        (PolicyOption::Backoff, "1s, 1M", "ambiguous"),
        (PolicyOption::DeadLetter, "Off", "leave the value empty"),
        (PolicyOption::DeadLetter, " ", "ambiguous"),
        (PolicyOption::DelayField, "none ", "ambiguous"),
        (PolicyOption::RetainAcked, "off", "yes to keep"),
        (PolicyOption::GapError, "maybe", "neither yes nor no"),
        (PolicyOption::DeadLetter, &"x".repeat(4097), "longer than 4096"),
    ] {
        let message = option.parse(&Text::of(typed)).expect_err(typed);
        assert!(message.contains(error), "{message}");
    }
}

proptest! {
    #[test]
    fn what_is_shown_can_be_typed_again(ms in 100..=POLICY_MS_MAX, bytes in 0..1u64 << 20, shift in 0..44u32) {
        for (option, value) in [
            (PolicyOption::AckWait, Value::Number(ms)),
            (PolicyOption::Backoff, Value::Steps(vec![0, ms])),
            (PolicyOption::RetainAge, Value::Number(ms)),
            (PolicyOption::RetainBytes, Value::Number(bytes << shift)),
        ] {
            prop_assert_eq!(option.parse(&option.typed(&value)), Ok(value));
        }
    }
}

#[test]
fn a_change_becomes_commands_and_survives_its_url() {
    for (url, expected) in [
        ("policy/set?stream=s&group=g&backoff=1s,1m&create", "XGROUP SETPOLICY s g BACKOFF 1000,60000"),
        (
            "policy/set?stream=s&group=g&maxdeliver=off&deadletter=",
            "XGROUP SETPOLICY s g MAXDELIVER 0 DEADLETTER ",
        ),
        (
            "policy/set?stream=s&group=new&create&only-new&ackwait=1h&retain-age=1h",
            "XGROUP CREATE s new $ MKSTREAM; XGROUP SETPOLICY s new ACKWAIT 3600000; XCFGSET s RETAIN-AGE 3600",
        ),
        (
            "policy/set?stream=t&create&retain-bytes=1kb",
            "XGROUP CREATE t rivermark-create 0 MKSTREAM; XGROUP DESTROY t rivermark-create; XCFGSET t RETAIN-BYTES 1024",
        ),
        ("policy/remove?stream=s&group=g", "XGROUP SETPOLICY s g ACKWAIT 0"),
        (
            "policy/remove?stream=s",
            "XCFGSET s RETAIN-AGE 0 RETAIN-BYTES 0 RETAIN-ACKED 1 DELAY-FIELD  GAP-ERROR 0",
        ),
        ("policy/pause?stream=s&group=g&for=2m", "XGROUP SETPOLICY s g PAUSE 120000"),
        ("policy/pause?stream=s&group=g&for=0", "XGROUP SETPOLICY s g PAUSE 0"),
        ("dead-letters/redrive?stream=s&group=g", "XGROUP REDRIVE s g COUNT 100"),
        ("default-policies/set?pattern=a*&prefetch=off&retain-acked=no", "XDEFAULT SET a* RETAIN-ACKED 0"),
        ("default-policies/set?pattern=a*&ackwait=1s&backoff=0", "XDEFAULT SET a* ACKWAIT 1000 BACKOFF 0"),
        ("default-policies/remove?pattern=a*", "XDEFAULT DEL a*"),
    ] {
        assert_eq!(commands(&mut queue(), url).as_deref(), Ok(expected));
        let parsed = change(url).expect(url);
        assert_eq!(change(parsed.path().trim_start_matches("/v1/")), Ok(parsed));
    }
}

#[test]
fn a_change_that_would_fail_halfway_is_refused_as_a_whole() {
    for (url, error) in [
        ("policy/set?stream=s&group=g", "at least one option"),
        ("policy/set?stream=s&ackwait=1s", "name the group"),
        ("policy/set?stream=s&group=new&create&prefetch=1", "needs `ackwait`"),
        ("policy/set?stream=s&group=plain&ackwait=1s&maxdeliver=2", "needs `deadletter`"),
        ("policy/set?stream=s&group=g&deadletter=", "needs `deadletter`"),
        ("policy/set?stream=s&group=g&deadletter=s", "another stream"),
        ("policy/set?stream=s&group=g&ackwait=off&prefetch=1", "remove the policy"),
        ("policy/set?stream=s&group=g&ack-wait=1s", "unknown parameter `ack-wait`"),
        ("policy/pause?stream=s&group=plain&for=1m", "with a policy"),
        ("policy/pause?stream=s&for=1m", "missing parameter `group`"),
        ("dead-letters/redrive?stream=s&group=plain", "no dead-letter stream"),
        ("dead-letters/redrive?stream=s&group=g&count=1001", "1 to 1000"),
        ("default-policies/set?pattern=&ackwait=1s", "enter a pattern"),
        ("default-policies/set?pattern=*&prefetch=1", "needs `ackwait`"),
        ("default-policies/set?pattern=*&retain-age=off", "at least one option"),
    ] {
        let failure = commands(&mut queue(), url).expect_err(url);
        assert!(
            matches!(&failure, Failure::Invalid(message) if message.contains(error)),
            "{url}: {failure:?}"
        );
    }
}

#[test]
fn a_report_has_the_options_and_the_state_of_each_group() {
    let mut replica = queue();
    replica.run(
        "XADD s * f v; XADD s * f v; XREADGROUP GROUP g ann STREAMS s >; XGROUP SETPOLICY s g PAUSE 700",
    );
    let stream = PolicyTarget { stream: Text::of("s"), db: 0, group: None };
    let whole = report(&mut replica, &stream).expect("visible");
    let row = &whole.groups[0];
    let now = replica.now;
    assert_eq!((row.leased, row.paused_until, row.next_due_at), (2, Some(now + 700), Some(now + 5000)));
    assert_eq!((whole.groups.len(), whole.groups_left_out), (1, 1));
    assert_eq!(whole.dead_letter_streams(), Ok(vec![Text::of("d")]));
    let json = serde_json::to_string(&whole).expect("plain data");
    assert!(json.contains(r#"{"ackwait_ms":5000,"backoff_ms":[1000,10000,60000],"maxdeliver":3,"#), "{json}");
    assert_eq!(serde_json::from_str::<PolicyReport>(&json).expect(&json), whole);
    let plain = PolicyTarget { group: Some(Text::of("plain")), ..stream.clone() };
    assert_eq!(report(&mut replica, &plain).expect("visible").group_options(), None);
    let mut seeing = |visible| peek(&mut replica, visible, |peek| peek.policy(&stream, 10));
    assert_eq!(seeing(&[Visibility::Groups]), Err(Failure::may_not_run("xinfo|policy")));
    assert_eq!(seeing(&[Visibility::Policy]).map(|report| report.groups), Ok(Vec::new()));
}

fn add_dead_letter(id: u64, stream: &str, group: &str) -> String {
    format!(
        "XADD d {id} job {id} dead-letter-stream {stream} dead-letter-group {group} dead-letter-id 7-{id} \
         dead-letter-reason fatal dead-letter-deliveries 4 dead-letter-consumer ann;"
    )
}

fn letters(replica: &mut Replica, query: &str) -> DeadLetters {
    let given = Parameters::parse(query.as_bytes()).with("stream", "s").with("group", "g");
    let request = DeadLettersRequest::parse(&given).expect(query);
    peek(replica, &Visibility::ALL, |peek| peek.dead_letters(&Text::of("d"), &request)).expect(query)
}

#[test]
fn the_search_for_letters_skips_those_of_others_and_is_bounded() {
    let others = (5..10_010).map(|id| format!("XADD d {id} f v;")).collect::<String>();
    let first = [
        add_dead_letter(1, "s", "g"),
        add_dead_letter(2, "s", "other"),
        add_dead_letter(3, "t", "g"),
        add_dead_letter(4, "s", "g"),
    ];
    let mut replica = Replica::with(&(first.concat() + &others + &add_dead_letter(20_000, "s", "g")));
    for (query, ids, next) in [
        ("limit=1", &[1][..], Some(4)),
        ("", &[1, 4], Some(10_001)),
        ("from=10001", &[20_000], None),
        ("reverse&from=10004", &[], Some(4)),
        ("reverse&from=4", &[4, 1], None),
    ] {
        let found = letters(&mut replica, query);
        let found_ids: Vec<u64> = found.letters.iter().map(|letter| letter.id.0.ms).collect();
        assert_eq!((&found_ids[..], found.next.map(|id| id.0.ms)), (ids, next), "{query}");
    }
    let letter = letters(&mut replica, "fields-max=1").letters.remove(0);
    assert_eq!((letter.reason, letter.deliveries), (Some(Text::of("fatal")), Some(4)));
    assert_eq!((letter.consumer, letter.entry.id.to_string()), (Some(Text::of("ann")), "7-1".to_owned()));
    assert_eq!(
        (letter.entry.fields, letter.entry.fields_left_out),
        (vec![(Text::of("job"), Text::of("1"))], 0)
    );
}
