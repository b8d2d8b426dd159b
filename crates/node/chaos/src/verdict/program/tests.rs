//! Scripts with one command a second, and a fault from 0.5 s to 2.5 s.

use super::FindingKind::*;
use super::*;
use crate::clock::SECOND_NS;
use crate::recording::script::{final_state, record, record_into};

fn findings(unique: Option<&str>, script: &str, entries: &str, pending: &str) -> Vec<Finding> {
    let name = "kill".to_owned();
    let description = String::new();
    let healed_ns = 5 * SECOND_NS / 2;
    let fault = FaultSpan {
        name,
        description,
        node: Some(1),
        injected_ns: SECOND_NS / 2,
        node_down_until_ns: None,
        healed_ns,
    };
    let run = ProgramRun {
        faults: &[fault],
        healed_ns,
        cursors: up_to(2),
        ends: up_to(2),
        has_settled: true,
        ..ProgramRun::default()
    };
    check_program(&record(unique, script), &final_state(entries, pending), &run)
}

fn up_to(ms: u64) -> BTreeMap<(String, String), EntryId> {
    [(("s".to_owned(), "g".to_owned()), EntryId::new(ms, 0))].into()
}

#[track_caller]
fn assert_finds(found: &[Finding], expected: Option<(FindingKind, &str)>, script: &str) {
    let kinds: Vec<_> = found.iter().map(|finding| finding.kind).collect();
    assert_eq!(kinds, Vec::from_iter(expected.map(|(kind, _)| kind)), "{script}: {found:?}");
    assert!(expected.is_none_or(|(_, text)| format!("{found:?}").contains(text)), "{script}: {found:?}");
}

#[test]
fn a_producer_is_told_what_it_duplicated() {
    let f = Some("f");
    let twice = "1-0 a, 2-0 a";
    for (unique, script, entries, expected) in [
        (
            f,
            "XADD s * f a => !1-0; XADD s * f a => 2-0",
            twice,
            Some((WrittenTwice, "XADD s IDMP <producer> <f>")),
        ),
        (
            f,
            "XADD s * f a => ?; XADD s * f a => 2-0",
            twice,
            Some((WrittenTwice, "f a in the entries 1-0, 2-0")),
        ),
        (f, "XADD s * f a => !1-0; XADD s MAXLEN 0 * f a => 2-0", "", Some((WrittenTwice, "IDMP"))),
        (
            f,
            "XADD s IDMP p 1 * f a => !1-0; XADD s IDMP p 2 * f a => 2-0",
            twice,
            Some((WrittenTwice, "Derive both")),
        ),
        (
            f,
            "XADD s IDMP p 1 * f a => !1-0; XADD s IDMP p 1 * f a => 2-0",
            twice,
            Some((WrittenTwice, "XCFGSET s")),
        ),
        (f, "XADD s IDMP p 1 * f a => !1-0; XADD s IDMP p 1 * f a => 1-0", "1-0 a", None),
        (f, "XADD s * f a => 1-0; DEL s => :1; XADD s * f a => 2-0", "2-0 a", None),
        (None, "XADD s * f a => !1-0; XADD s * f a => 2-0", twice, Some((WrittenTwice, "equal fields"))),
        (None, "XADD s * f a => 1-0; XADD s * f a => 2-0", twice, None),
        (
            Some("other"),
            "XADD s * f a => !1-0; XADD s * f a => 2-0",
            twice,
            Some((WrittenTwice, "equal fields")),
        ),
        (
            f,
            "SELECT 3 => +OK; XADD s * f a => !1-0; XADD s * f a => 2-0",
            "",
            Some((WrittenTwice, "XADD s IDMP")),
        ),
    ] {
        assert_finds(&findings(unique, script, entries, ""), expected, script);
    }
}

#[test]
fn a_producer_is_told_what_it_lost() {
    let f = Some("f");
    for (unique, script, entries, expected) in [
        (
            f,
            "XADD s * f a => ?; XADD s * f b => 2-0",
            "2-0 b",
            Some((NeverWritten, "f a, which failed at 0.0 s")),
        ),
        (f, "PING => ?; XADD s * f a => -CLUSTERDOWN x", "", Some((NeverWritten, "during kill"))),
        (f, "XADD s * f a => ?; XADD s * f b => 2-0", "1-0 a, 2-0 b", None),
        (f, "XADD s * f a => ?; XADD s MAXLEN 1 * f b => 2-0", "2-0 b", None),
        (f, "XADD s * f a => ?; PING => ?; PING => ?; XADD s * f a => ?", "", None),
        (
            f,
            "XADD s IDMP p 1 * f a => 1-0; XADD s IDMP p 1 * f b => 1-0",
            "1-0 a",
            Some((IdempotentIdReused, "f b and f a were both sent as 1")),
        ),
        (f, "XADD s IDMP p 1 * f a => 1-0; XADD s IDMP p 1 * f a sent 2 => 1-0", "1-0 a", None),
        (
            f,
            "XADD s * f a => 1-0; XADD s * f b => 2-0; XADD s * f c => !3-0",
            "1-0 a, 2-0 b, 3-0 c",
            Some((ProducerNeverCameBack, "the last write to s failed at 2.0 s")),
        ),
        (f, "XADD s * f a => 1-0; XADD s * f b => 2-0; XADD s * f c => 3-0", "1-0 a, 2-0 b, 3-0 c", None),
    ] {
        assert_finds(&findings(unique, script, entries, ""), expected, script);
    }
}

fn read(consumer: &str, reply: &str) -> String {
    format!("XREADGROUP GROUP g {consumer} STREAMS s > => {reply}")
}

#[test]
fn a_worker_is_told_what_it_left_undone() {
    let lost = read("a", "!{s [[1-0 [f v]]]}");
    let idle = read("a", "nil");
    let script = |second: &str, last: &str| format!("{idle}; {second}; PING => ?; {last}");
    let claim = "XAUTOCLAIM s g a 5000 0 => [0-0 [] []]";
    for (script, pending, expected) in [
        (script(&lost, &idle), "1-0 a", Some((NeverAcknowledged, "XAUTOCLAIM s g"))),
        (
            script(&lost, &idle),
            "1-0 a",
            Some((NeverAcknowledged, "did not get the reply at 1.0 s, during kill")),
        ),
        (script(claim, &idle), "1-0 a", Some((NeverAcknowledged, "--settle"))),
        (
            script(&claim.replace(" g ", " other "), &idle),
            "1-0 a",
            Some((NeverAcknowledged, "XAUTOCLAIM s g")),
        ),
        (
            script(&idle.replace("STREAMS", "CLAIM 5000 STREAMS"), &idle),
            "1-0 a",
            Some((NeverAcknowledged, "--settle")),
        ),
        (script(&lost, &idle), "3-0 a", Some((NeverReceived, "before XGROUP DELCONSUMER"))),
        (script(&lost, &lost.replace('!', "")), "3-0 a", None),
        // The entry was delivered after the last fault.
        (script(&idle, &idle), "3-0 a", None),
        (
            script("XPENDING s g IDLE 40000 - + 10 => []", &idle),
            "1-0 a",
            Some((NeverAcknowledged, "--settle")),
        ),
        (
            script(&lost.replace("STREAMS", "NOACK STREAMS"), &idle),
            "3-0 a",
            Some((NeverReceived, "without NOACK")),
        ),
    ] {
        assert_finds(&findings(None, &script, "", pending), expected, &script);
    }
    let first = read("a", "{s [[1-0 [f v]]]}");
    let moved = format!("{first}; XGROUP SETID s g $ => +OK; PING => ?; {idle}");
    assert_finds(
        &findings(None, &moved, "0-1 v, 1-0 v, 2-0 v", "3-0 a"),
        Some((NeverReceived, "count: 1,")),
        &moved,
    );
}

#[test]
fn a_worker_is_told_that_it_stopped_reading() {
    let idle = read("a", "nil");
    let script = |second: &str, last: &str| format!("{idle}; {second}; PING => ?; {last}");
    for (script, pending, expected) in [
        (
            script(&read("a", "?"), &idle.replace(" > ", " 0 ")),
            "",
            Some((ConsumerNeverCameBack, "go back to >")),
        ),
        (
            script(&read("a", "?"), "PING => ?"),
            "",
            Some((ConsumerNeverCameBack, "a in group g last read new entries of s at 1.0 s")),
        ),
        (script(&read("a", "?"), &read("renamed", "nil")), "", None),
        (script(&idle, "XGROUP DELCONSUMER s g a => :0"), "", None),
        (
            script(&read("a", "?"), "XGROUP DELCONSUMER s g a => :0"),
            "",
            Some((ConsumerNeverCameBack, "a in group g")),
        ),
        (script("XGROUP DESTROY s g => :1", "PING => ?"), "", None),
        (format!("{idle}; DEL s => :1; {}", read("a", "-NOGROUP x")), "", None),
    ] {
        assert_finds(&findings(None, &script, "", pending), expected, &script);
    }
}

#[test]
fn a_consumer_that_finished_before_the_faults_is_not_missing() {
    let read = "XREADGROUP GROUP g a STREAMS s > => nil";
    let recording = record(None, &format!("{read}; {read}"));
    let is_missing = |first_fault_s: u64| {
        !crate::verdict::recovery::missing_consumers(&recording, first_fault_s * SECOND_NS, 9 * SECOND_NS)
            .is_empty()
    };
    assert_eq!([2, 4].map(is_missing), [true, false]);
}

#[test]
fn a_tailing_reader_is_told_what_it_skipped() {
    let read = |from: &str, id: &str| format!("XREAD STREAMS s {from} => {{s [[{id} [f v]]]}}");
    let first = read("$", "1-0");
    let idle = "PING => +PONG; PING => +PONG; PING => +PONG";
    for (script, expected) in [
        (format!("{first}; {}", read("$", "3-0")), Some((NeverReceived, "2-0, which was skipped"))),
        (format!("{first}; {}; {}", read("1-0", "2-0"), read("$", "3-0")), None),
        // Nobody was reading, and no fault was the reason.
        (format!("{idle}; {first}; {}", read("$", "3-0")), None),
    ] {
        assert_finds(&findings(None, &script, "1-0 v, 2-0 v, 3-0 v", ""), expected, &script);
    }
}

#[test]
fn an_entry_that_is_trimmed_before_its_delivery_is_never_received() {
    let first = read("a", "{s [[1-0 [f v]]]}");
    let idle = read("a", "nil");
    for (removal, expected) in
        [("XTRIM s MAXLEN 0", Some((NeverReceived, "2-0, which was in no reply"))), ("XDEL s 2-0", None)]
    {
        let script = format!("{first}; XADD s * f v => 2-0; {removal} => :1; {idle}");
        assert_finds(&findings(None, &script, "", "3-0 a"), expected, &script);
    }
}

#[test]
fn a_worker_under_a_policy_need_not_claim() {
    let got = read("a", "{s [[1-0 [f v]]]}");
    let lost = read("a", "!{s [[1-0 [f v]]]}");
    let idle = read("a", "nil");
    let set = |options: &str| format!("XGROUP SETPOLICY s g ACKWAIT 1000{options} => +OK");
    let leases = set("");
    let letters = set(" MAXDELIVER 1 DEADLETTER dead");
    let default = "XDEFAULT SET s* ACKWAIT 1000 => +OK".to_owned();
    let ack = "XACK s g 0-1 => :1";
    let nack = "XNACK s g FAIL IDS 1 1-0 => :1";
    for (policy, first, second, pending, expected) in [
        (&leases, &got, ack, "1-0 a", None),
        (&leases, &got, nack, "1-0 a", None),
        (&leases, &lost, &idle, "1-0 a", None),
        (&default, &got, ack, "1-0 a", None),
        (&default.replace("s*", "t*"), &got, ack, "1-0 a", Some((NeverAcknowledged, "XAUTOCLAIM"))),
        (&leases.replace(" g ", " other "), &got, ack, "1-0 a", Some((NeverAcknowledged, "XAUTOCLAIM"))),
        (&leases, &got, &idle, "1-0 a", Some((NeverAcknowledged, "never sent XACK"))),
        (&format!("{leases}; {got}"), &got, ack, "1-0 a", Some((NeverAcknowledged, "MAXDELIVER"))),
        (&letters, &lost, &idle, "3-0 a", None),
        (&leases, &lost, &idle, "3-0 a", Some((NeverReceived, "whose reply was lost"))),
    ] {
        let script = format!("{policy}; {first}; {second}; {idle}");
        assert_finds(&findings(None, &script, "", pending), expected, &script);
    }
}

#[test]
fn a_redrive_explains_no_second_entry() {
    let script = "XCFGSET s RETAIN-ACKED 0 => +OK; XADD s IDMP p 1 * f a => ?; XADD s IDMP p 1 * f a => 1-0; XGROUP REDRIVE s g => :1";
    assert_finds(&findings(Some("f"), script, "2-0 a", ""), Some((WrittenTwice, "1-0, 2-0")), script);
}

#[test]
fn a_loss_that_only_an_account_shows_is_a_finding() {
    let script = "XADD s * f a => 1-0";
    for (of_group, of_stream, expected) in
        [(0, 0, None), (50, 0, Some((Lost, "+ 50 lost"))), (0, 1, Some((Lost, "1 job was")))]
    {
        let mut state = final_state("1-0 a", "1-0 a");
        state.accounts.entry(("s".to_owned(), "g".to_owned())).or_default().lost = of_group;
        state.lost.insert("s".to_owned(), of_stream);
        assert_finds(&check_program(&record(None, script), &state, &ProgramRun::default()), expected, script);
    }
}

#[test]
fn jobs_that_nobody_reads_or_that_all_fail_are_findings() {
    let script = "XGROUP CREATE s g 0 => +OK";
    for (cursor, acknowledged, dead_lettered, dead_letters_max, expected) in [
        (2, 2, 0, Some(0), None),
        (0, 0, 0, None, Some((NeverDelivered, "2 jobs were"))),
        (2, 0, 2, Some(5), Some((DeadLettered, "acknowledged none"))),
        (2, 1, 1, None, None),
        (2, 1, 1, Some(1), None),
        (2, 1, 1, Some(0), Some((DeadLettered, "--max-dead 0"))),
    ] {
        let mut state = final_state("1-0 a, 2-0 b, 3-0 c", "9-0 a");
        let groups = state.streams.values_mut().flat_map(|stream| stream.groups.values_mut());
        for group in groups {
            group.last_delivered = EntryId::new(cursor, 0);
        }
        let account = state.accounts.entry(("s".to_owned(), "g".to_owned())).or_default();
        account.acknowledged = acknowledged;
        account.dead_lettered = dead_lettered;
        let run = ProgramRun { ends: up_to(2), dead_letters_max, ..ProgramRun::default() };
        assert_finds(&check_program(&record(None, script), &state, &run), expected, script);
    }
}

#[test]
fn every_acknowledged_job_needs_its_result() {
    let jobs = "XADD s * f a => 1-0; XADD s * f b => 2-0; XADD s * f c => 3-0; XREADGROUP GROUP g a STREAMS s > => {s [[1-0 [f a]] [2-0 [f b]] [3-0 [f c]]]}; XACK s g 1-0 3-0 => :2";
    for (work, pending, expected) in [
        ("XADD out * f a => 1-0; XADD out * f b => 2-0; XACK s g 2-0 => :1", "9-0 a", None),
        ("XADD out * f 1-0 => 1-0; XADD out * f 2-0 => 2-0; XACK s g 2-0 => :1", "9-0 a", None),
        ("XADD out * f a => 1-0; XACK s g 2-0 => !:1", "9-0 a", Some((NoResult, "2-0 (b), last seen"))),
        (
            "XADD out * f a => 1-0; XADD out * f b => ?; XACK s g 2-0 => :1",
            "9-0 a",
            Some((NoResult, "Write the result first")),
        ),
        ("XADD out * f a => 1-0; XACK s g 2-0 => ?", "2-0 a", Some((NeverAcknowledged, "2-0"))),
        ("XADD out * f a => 1-0; XDEL s 2-0 => :1", "9-0 a", Some((NoResult, "2-0 (b)"))),
        ("XADD other * f a => 1-0", "9-0 a", Some((NoResult, "Check --results"))),
    ] {
        let recording = record_into(Recording::new(None, Some("f".to_owned())), &format!("{jobs}; {work}"));
        let run = ProgramRun { ends: up_to(2), results: Some("out"), ..ProgramRun::default() };
        assert_finds(
            &check_program(&recording, &final_state("1-0 a, 2-0 b, 3-0 c", pending), &run),
            expected,
            work,
        );
    }
}

#[test]
fn a_result_is_not_due_while_a_later_stage_has_the_job() {
    let first = "XADD s * f a => 1-0; XADD s * f b => 2-0; XREADGROUP GROUP g a STREAMS s > => {s [[1-0 [f a]] [2-0 [f b]]]}";
    let second = "XADD t * f a => 3-0; XADD t * f b => 4-0; XADD out * f a => 5-0";
    for (taken, expected) in
        [("[3-0 [f a]]", None), ("[3-0 [f a]] [4-0 [f b]]", Some((NoResult, "finished in t without")))]
    {
        let script = format!("{first}; {second}; XREADGROUP GROUP g a STREAMS t > => {{t [{taken}]}}");
        let mut ends = up_to(2);
        ends.insert(("t".to_owned(), "g".to_owned()), EntryId::new(4, 0));
        let run = ProgramRun { ends, results: Some("out"), ..ProgramRun::default() };
        let recording = record_into(Recording::new(None, Some("f".to_owned())), &script);
        assert_finds(
            &check_program(&recording, &final_state("1-0 a, 2-0 b", "9-0 a"), &run),
            expected,
            taken,
        );
    }
}

#[test]
fn entries_that_no_consumer_saw_are_named_as_not_checked() {
    for (script, expected) in [
        ("XADD s * f a => 1-0; XGROUP CREATE typo g 0 => +OK", "entries of s, which no consumer has read"),
        ("XADD s * f a => 1-0; XGROUP CREATE s g $ => +OK", "created at $"),
    ] {
        let limits = not_checked(&record(None, script), &final_state("1-0 a", ""), &ProgramRun::default());
        assert!(limits.iter().any(|limit| limit.contains(expected)), "{limits:?}");
    }
}
