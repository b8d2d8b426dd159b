//! Entries that no replica can read: what is refused, and how they are given up.

use std::collections::BTreeSet;

use rivermark_commands::{InFlight, MissingBlob, Query, Rejection, StateMachine, Tiered, Unreadable};
use rivermark_stream::damage;
use rivermark_types::{BlobRef, versions};

use super::history::{BLOCKS, add, ask, batch, cold_stream, found, location, lose, run, xrange, xtrim};
use super::*;
use crate::host::Host;
use crate::text::command;

/// Blocks, a section, the last section and the tail.
const LOSSES: [&[(u64, u64)]; 4] = [&[(31, 35), (36, 40)], &[(41, 60)], &[(81, 95)], &[(96, 100)]];

fn damaged(lost: &[(u64, u64)]) -> (Host, BTreeSet<BlobRef>, (u64, u64)) {
    let mut host = cold_stream(100);
    run(&mut host, Command::Version(versions::ACCOUNTS));
    let blobs = lost.iter().map(|(first, last)| lose(&mut host, *first, *last)).collect();
    (host, blobs, (lost[0].0, lost[lost.len() - 1].1))
}

fn skip(ms: u64) -> Command {
    command(&format!("XGROUP SETID s g {ms}"))
}

fn in_transaction(query: Query) -> Command {
    Command::Transaction(Transaction { watches: Vec::new(), steps: vec![Step::Query(query)] })
}

/// Proposes a command behind another that is in flight. What is proposed must apply.
fn is_refused(host: &Host, lost: &BTreeSet<BlobRef>, before: Option<Command>, command: Command) -> bool {
    let unreadable = Unreadable { lost: lost.clone().into(), ..Unreadable::default() };
    let [earlier, payload] =
        [Vec::from_iter(before), vec![command]].map(|commands| batch(&commands).encode());
    let in_flight = [InFlight { payload: earlier.clone(), summary: None }];
    let substitute =
        host.machine.dry_run(&payload, &in_flight, &unreadable, &host.files).expect("no other is missing");
    let (record, payload) = substitute.map_or((None, payload), |it| {
        (it.record, Batch { stamp: it.stamp, parts: it.parts.into_iter().flatten().collect() }.encode())
    });
    let mut machine = host.machine.clone();
    let apply =
        |payload: Bytes| machine.apply_payload(&payload, &host.files).expect("it needs no lost blob").answer;
    format!("{:?}", [earlier].into_iter().chain(record).chain([payload]).map(apply).last())
        .contains("EntriesDamaged")
}

#[test]
fn exactly_the_commands_that_need_lost_entries_are_refused() {
    for lost in LOSSES {
        let (host, blobs, (first, last)) = damaged(lost);
        assert_eq!(host.machine.locate_all(&blobs, &host.files), [location(first, last)]);
        let refused = |command| is_refused(&host, &blobs, None, command);
        for ms in 1..=101 {
            let exact = refused(xtrim(TrimKeep::MinId(id(ms)), TrimPrecision::Exact));
            assert!(!exact || (first < ms && ms <= last), "{lost:?}, {ms}");
            refused(xtrim(TrimKeep::MaxLength(ms), TrimPrecision::Exact));
            refused(xtrim(TrimKeep::MaxLength(ms), BLOCKS));
            refused(Command::XDel(XDel { key: key("s"), ids: (ms..ms + 6).map(id).collect() }));
            assert_eq!(refused(in_transaction(xrange(ms, ms))), (first..=last).contains(&ms));
            assert_eq!(refused(xreadgroup("s", ms)), ms >= first, "{lost:?}, {ms}");
            if !refused(skip(ms)) {
                assert_eq!(is_refused(&host, &blobs, Some(skip(ms)), xreadgroup("s", 100)), ms < last);
            }
        }
        assert_eq!(refused(add(101, b"v", None)), last >= 95);
        assert!(refused(in_transaction(Query::Dump(key("s")))));
        assert!(!["RENAME s t", "DEL s", "XADD other * f v"].map(command).into_iter().any(refused));
    }
}

#[test]
fn a_part_that_needs_a_suspected_blob_waits_and_the_others_do_not() {
    let (host, blobs, _) = damaged(LOSSES[0]);
    let parts = [xadd("other"), xreadgroup("s", 50), xadd("s")].map(|command| part(0, 0, 0, &[command]));
    let payload = Batch { stamp: at(1).into(), parts: parts.to_vec() }.encode();
    let dry_run = |unreadable| host.machine.dry_run(&payload, &[], &unreadable, &host.files);
    assert!(matches!(dry_run(Unreadable::default()), Err(MissingBlob(blob)) if blobs.contains(&blob)));
    let substitute = dry_run(Unreadable { suspected: blobs.into(), ..Unreadable::default() });
    let [first, _, last] = parts.map(Some);
    assert_eq!(substitute.expect("no other is missing").expect("it has changed").parts, [first, None, last]);
}

#[test]
fn xdeldamaged_removes_the_recorded_range_and_nothing_else() {
    for lost in LOSSES {
        let (mut host, _, (first, last)) = damaged(lost);
        let Outcome::Loss(nothing) = run(&mut host, command("XDELDAMAGED s - +")) else { panic!("no loss") };
        assert_eq!(nothing.entries, 0, "the log has recorded none");
        let record = damage::unrecorded_damage(&host.machine, &[location(first, last)], &host.files)
            .expect("a record");
        let mut apply = |part| {
            outcomes(
                host.machine
                    .try_apply(&Batch { stamp: at(1).into(), parts: vec![part] }, &host.files)
                    .expect("applied"),
            )
        };
        apply(record);
        let mut delete =
            |range: String| apply(part(0, 0, 0, &[command(&format!("XDELDAMAGED s {range}"))])).remove(0);
        assert_eq!(
            delete(format!("{} +", first + 1)),
            Outcome::Rejected(Rejection::EntriesDamaged(id(first), id(last)))
        );
        let Outcome::Loss(loss) = delete("- +".to_owned()) else { panic!("no loss") };
        assert_eq!((loss.entries, &loss.ranges[..]), (last - first + 1, &[(id(first), id(last))][..]));
        assert_eq!(found(&host, &xrange(1, 100)), Vec::from_iter((1..first).chain(last + 1..=100)));
        assert_eq!(check(&host.machine, &host.files), Ok(()));
        host.restart();
        assert_eq!(run(&mut host, add(101, b"v", None)), Outcome::EntryId(id(101)));
        assert_eq!(ask(&host, &Query::XLen(key("s"))), Ok(Outcome::Integer(101 - loss.entries as i64)));
    }
}

#[test]
fn an_amendment_lets_a_committed_read_apply_and_the_group_miss_no_intact_entry() {
    let (mut host, blobs, (first, last)) = damaged(LOSSES[0]);
    let read = batch(&[xreadgroup("s", 45)]);
    let Err(MissingBlob(blob)) = host.machine.clone().try_apply(&read, &host.files) else {
        panic!("it applies")
    };
    let amendment = host.machine.plan_amendment(7, blob, &blobs, &host.files).expect("an amendment");
    assert_eq!(
        Vec::from_iter(amendment.ranges.iter().map(|it| (it.first, it.last))),
        [(id(first), id(last))]
    );
    host.machine.amend(&amendment, &host.files).expect("it reads no lost blob");
    host.apply(&read);
    // The client had got the entries up to 45, and the replay has gone ten further.
    assert_eq!(run(&mut host, Command::Amend(amendment.into())), Outcome::Done);
    let Outcome::Streams(next) = run(&mut host, xreadgroup("s", 1)) else { panic!("no entries") };
    assert_eq!(next.streams[0].entries.iter().next().map(|entry| entry.id), Some(id(46)));
    assert_eq!(check(&host.machine, &host.files), Ok(()));
}

#[test]
fn a_replay_is_amended_only_if_that_can_change_no_other_stream() {
    let (mut host, blobs, _) = damaged(LOSSES[0]);
    let blob = *blobs.first().expect("a blob");
    let amendment = host.machine.plan_amendment(7, blob, &blobs, &host.files).expect("an amendment");
    let is_safe_to_replay = |host: &Host, command: Command| {
        host.machine.is_safe_to_replay(&amendment, &batch(&[command]).encode())
    };
    for text in ["XADD s MAXLEN ~ 9 * f v", "XREADGROUP GROUP g c STREAMS s >", "XACK s g 1", "RENAME a b"] {
        assert!(is_safe_to_replay(&host, command(text)), "{text}");
    }
    for text in [
        "RENAME s b",
        "XREADGROUP GROUP g c STREAMS s a > >",
        "XREADGROUP GROUP g c NOACK STREAMS s >",
        "XGROUP SETPOLICY s g ACKWAIT 900",
    ] {
        assert!(!is_safe_to_replay(&host, command(text)), "{text}");
    }
    let transaction = |watches, text| {
        Command::Transaction(Transaction { watches, steps: vec![Step::Command(command(text))] })
    };
    assert!(is_safe_to_replay(&host, transaction(Vec::new(), "XDEL s 31")));
    assert!(!is_safe_to_replay(&host, transaction(Vec::new(), "COPY s b")));
    assert!(!is_safe_to_replay(&host, transaction(vec![(key("a"), 1)], "XADD a * f v")));
    run(&mut host, command("XGROUP SETPOLICY s g ACKWAIT 900 DEADLETTER dead"));
    assert!(!is_safe_to_replay(&host, xadd("other")), "any batch may end a lease");
}
