//! Which blobs a machine reads, and what it does without them.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use rivermark_commands::query::{
    Direction, KeyProperty, PendingRange, PendingSummary, Property, XRange, XRangeByScore,
};
use rivermark_commands::{
    Answer, ApplyError, Attempt, BlobLocation, BlobResult, MissingBlob, Query, Rejection, StateMachine,
    Tiered,
};
use rivermark_stream::readiness::{self, Readiness, WaitCondition};
use rivermark_stream::streams_with_sections_of;
use rivermark_types::limits::{FIELD_INDEX_ENTRIES_MIN, RESTORE_PAYLOAD_BYTES_MAX};
use rivermark_types::{BlobRef, Score, versions};

use super::*;
use crate::host::{Host, Path};

pub(super) const BLOCKS: TrimPrecision = TrimPrecision::Blocks { limit: Some(0) };

pub(super) fn batch(commands: &[Command]) -> Batch {
    Batch { stamp: at(1).into(), parts: vec![part(0, 0, 0, commands)] }
}

pub(super) fn run(host: &mut Host, command: Command) -> Outcome {
    match host.apply(&batch(&[command])).0.answer {
        Answer::Parts(parts) => {
            outcomes(Applied { parts, effects: Vec::new(), tally: Default::default() }).remove(0)
        }
        other => panic!("{other:?}"),
    }
}

pub(super) fn ask(host: &Host, query: &Query) -> BlobResult<Outcome> {
    host.machine.try_query(at(1), query, &host.files)
}

pub(super) fn add(ms: u64, value: &[u8], trim: Option<Trim>) -> Command {
    let Command::XAdd(add) = xadd("s") else { unreachable!("xadd makes one") };
    let fields = Fields::from_pairs([(&b"f"[..], value)]);
    Command::XAdd(XAdd { id: NewEntryId::Exact(id(ms)), fields, trim, ..add })
}

/// The ids are 1 to `length`, and the scores run the other way. A block has 5 entries and a section 20, all cold.
pub(super) fn cold_stream(length: u64) -> Host {
    let mut host = Host::new(streams_with_sections_of::<4>());
    let settings = Settings { block_entries_max: 5, ..Settings::default() };
    let setup = [
        Command::Configure(settings),
        Command::Version(versions::HISTORY),
        xgroup_create("s", GroupStart::Last),
    ];
    let adds = (1..=length).map(|ms| add(ms, format!("-{ms}").as_bytes(), None));
    host.machine.apply(&batch(&setup.into_iter().chain(adds).collect::<Vec<_>>()));
    host.evict_all();
    host
}

fn keeping(keep: TrimKeep, precision: TrimPrecision) -> Trim {
    Trim { keep, precision, references: References::Keep }
}

pub(super) fn xtrim(keep: TrimKeep, precision: TrimPrecision) -> Command {
    Command::XTrim(XTrim { key: key("s"), trim: keeping(keep, precision) })
}

pub(super) fn xrange(start: u64, end: u64) -> Query {
    Query::XRange(XRange {
        key: key("s"),
        start: id(start),
        end: id(end),
        count: None,
        direction: Direction::Forward,
    })
}

fn by_score(count: Option<u64>) -> Query {
    Query::XRangeByScore(XRangeByScore {
        key: key("s"),
        field: "f".into(),
        start: Score::MIN,
        end: Score::MAX,
        count,
    })
}

pub(super) fn found(host: &Host, query: &Query) -> Vec<u64> {
    match ask(host, query) {
        Ok(Outcome::Entries(entries)) => entries.iter().map(|entry| entry.id.ms).collect(),
        other => panic!("{other:?}"),
    }
}

pub(super) fn location(first: u64, last: u64) -> BlobLocation {
    BlobLocation { key: key("s"), first: id(first), last: id(last) }
}

/// Removes the block or the section with exactly these entries.
pub(super) fn lose(host: &mut Host, first: u64, last: u64) -> BlobRef {
    let has_them = |blob: &&BlobRef| host.machine.locate(**blob, &host.files) == Some(location(first, last));
    let blob = *host.files.written.keys().find(has_them).expect("a blob has these entries");
    host.files.written.remove(&blob);
    host.files.take_reads();
    blob
}

#[test]
fn counters_groups_and_keys_need_no_blob() {
    let mut host = cold_stream(100);
    run(&mut host, xreadgroup("s", 32));
    host.evict_all();
    host.files.written.clear();
    let s = || key("s");
    let g = || group("g");
    let start = EntryId::MIN;
    let end = EntryId::MAX;
    assert_eq!(ask(&host, &Query::XLen(s())), Ok(Outcome::Integer(100)));
    assert!(
        matches!(ask(&host, &Query::XInfoGroups(s())), Ok(Outcome::Groups(groups)) if groups[0].lag == Some(68))
    );
    for query in [
        Query::XPendingSummary(PendingSummary { key: s(), group: g() }),
        Query::XPendingRange(PendingRange {
            key: s(),
            group: g(),
            min_idle_ms: 0,
            start,
            end,
            count: 9,
            consumer: None,
        }),
        Query::KeyProperty(KeyProperty { key: s(), property: Property::MemoryBytes }),
    ] {
        assert!(!matches!(ask(&host, &query), Err(_) | Ok(Outcome::Rejected(_))), "{query:?}");
    }
    let waits = |after| {
        readiness::readiness(
            &host.machine,
            at(1),
            &WaitCondition::Entries { key: s(), after: id(after) },
            &host.files,
        ) == Readiness::Wait
    };
    assert_eq!([32, 99, 100].map(waits), [false, false, true]);
    host.machine.digest();
    assert!(host.files.take_reads().is_empty());
    for command in [
        Command::XAck(XAck { target: GroupRef { key: s(), group: g() }, ids: vec![id(7)] }),
        Command::XSetId(XSetId { key: s(), last_id: id(200), entries_added: None, max_deleted_id: None }),
        Command::Copy(CopyKey { from: s(), to: key("t"), if_exists: IfExists::Keep }),
        Command::Rename(Rename { from: key("t"), to: key("u"), if_exists: IfExists::Keep }),
        Command::Delete(vec![key("u")]),
        expire_in("s", -1),
    ] {
        let (applied, path) = host.apply(&batch(std::slice::from_ref(&command)));
        let is_done = |outcome: &Outcome| matches!(outcome, Outcome::Done | Outcome::Integer(1));
        assert!(
            matches!(&applied.answer, Answer::Parts(parts) if matches!(&parts[0], PartOutcome::Applied(all) if is_done(&all[0])))
        );
        assert_eq!(path, Path::Light(0), "{command:?}");
    }
}

#[test]
fn a_dump_that_is_too_large_is_refused_unread() {
    let mut host = cold_stream(0);
    let value = vec![7; RESTORE_PAYLOAD_BYTES_MAX / 4];
    host.machine.apply(&batch(&[1, 2, 3, 4, 5].map(|ms| add(ms, &value, None))));
    host.machine.release_blobs(host.machine.last_blob(), None);
    assert_eq!(ask(&host, &Query::Dump(key("s"))), Ok(Outcome::Rejected(Rejection::DumpTooLarge)));
}

#[test]
fn a_trim_reads_only_where_it_ends() {
    for (keep, precision, removed, reads) in [
        (TrimKeep::MaxLength(128), BLOCKS, 870, 1),
        (TrimKeep::MinId(id(873)), BLOCKS, 870, 1),
        (TrimKeep::MaxLength(128), TrimPrecision::Exact, 872, 2),
        (TrimKeep::MinId(id(861)), TrimPrecision::Exact, 860, 0),
    ] {
        let mut host = cold_stream(1000);
        assert_eq!(run(&mut host, xtrim(keep, precision)), Outcome::Integer(removed));
        assert_eq!(host.files.take_reads().len(), reads, "{keep:?} {precision:?}");
        assert!(host.files.cache.len() <= 3, "{} fetched for {keep:?} {precision:?}", host.files.cache.len());
        assert!(host.machine.footprint().garbage > 0);
    }
}

#[test]
fn damaged_entries_can_be_trimmed_by_the_ids_that_locate_gives() {
    for (first, last) in [(1, 5), (26, 30), (36, 40), (21, 40), (81, 95), (96, 100)] {
        for precision in [TrimPrecision::Exact, BLOCKS] {
            let mut host = cold_stream(100);
            let blob = lose(&mut host, first, last);
            assert_eq!(ask(&host, &xrange(1, 100)), Err(MissingBlob(blob)));
            assert_eq!(found(&host, &xrange(last + 1, 101)), Vec::from_iter(last + 1..=100));
            assert_eq!(found(&host, &xrange(0, first - 1)), Vec::from_iter(1..first));
            let after = TrimKeep::MinId(id(last).successor().expect("not the last id"));
            assert_eq!(run(&mut host, xtrim(after, precision)), Outcome::Integer(last as i64));
            assert_eq!(host.machine.locate(blob, &host.files), None);
            assert_eq!(check(&host.machine, &host.files), Ok(()));
        }
    }
}

#[test]
fn a_missing_blob_never_becomes_an_outcome() {
    let target = ConsumerRef { key: key("s"), group: group("g"), consumer: ConsumerName::new("c".into()) };
    let reading =
        |query| Command::Transaction(Transaction { watches: Vec::new(), steps: vec![Step::Query(query)] });
    let from = rivermark_types::ShardId::new(2);
    let to = rivermark_types::ShardId::new(1);
    let message_id = MessageId { shard_pair: ShardPair { from, to }, number: 0 };
    let message = InboxMessage::Part(crate::machine::outbox_v2::adding("s").pack());
    let mut host = cold_stream(99);
    run(&mut host, xreadgroup("s", 3));
    host.evict_all();
    let Command::XAdd(next) = add(100, b"", None) else { unreachable!("add makes one") };
    for command in [
        Command::XAdd(next),
        xreadgroup("s", 1),
        xtrim(TrimKeep::MaxLength(97), TrimPrecision::Exact),
        Command::XDel(XDel { key: key("s"), ids: vec![id(50)] }),
        Command::XAutoClaim(XAutoClaim {
            target,
            min_idle_ms: 0,
            start: id(0),
            count: 1,
            reply: ClaimReply::Ids,
            connection: None,
        }),
        reading(xrange(1, 1)),
        reading(by_score(None)),
        reading(Query::Dump(key("s"))),
        OutboxCommand::Deliver { message_id, message, via: DeliveryPath::Router }.into(),
    ] {
        let mut machine = host.machine.clone();
        let payload = batch(std::slice::from_ref(&command)).encode();
        let Err(ApplyError::Missing(missing)) = machine.apply_payload(&payload, &NoBlobs) else {
            panic!("{command:?} has an outcome")
        };
        assert_eq!(machine.try_query(at(1), &Query::XLen(key("s")), &host.files), Err(missing));
        assert_eq!(machine.try_apply(&batch(&[]), &host.files), Err(missing));
    }
}

#[test]
fn a_load_that_lacks_a_section_is_not_taken_for_invalid() {
    let mut source = cold_stream(15);
    let mut target = cold_stream(0);
    run(&mut source, Command::XGroupDestroy(GroupRef { key: key("s"), group: group("g") }));
    let snapshot = source.machine.snapshot();
    let image = snapshot.stream_images().next().expect("a stream");
    for (position, record) in (0..).zip(image.records(&source.files)) {
        let mut records = Vec::new();
        let counters = image.outline().counters;
        record.and_then(|record| record.write(&mut records, &mut Vec::new())).expect("no blob is missing");
        let load = Load {
            key: key("t"),
            counters,
            position,
            records: records.into(),
            value_type: None,
            deadline: None,
            totals: None,
        };
        let load = Command::Load(load);
        assert_eq!(
            target.machine.clone().try_apply(&batch(std::slice::from_ref(&load)), &NoBlobs).is_err(),
            position == 2
        );
        assert_eq!(run(&mut target, load), Outcome::Integer(position as i64 + 1));
        target.evict_all();
    }
}

#[test]
fn dropping_missing_entries_names_the_gaps_and_keeps_the_rest() {
    let mut host = cold_stream(100);
    let gaps = [(6, 10), (41, 60), (91, 95), (96, 100)];
    for (first, last) in &gaps {
        lose(&mut host, *first, *last);
    }
    assert_eq!(
        host.machine.drop_missing_entries(&host.files),
        Ok(gaps.map(|(first, last)| location(first, last)).into())
    );
    assert_eq!(found(&host, &xrange(1, 100)), Vec::from_iter((1..6).chain(11..41).chain(61..91)));
    assert_eq!(run(&mut host, add(101, b"", None)), Outcome::EntryId(id(101)));
    assert_eq!(check(&host.machine, &host.files), Ok(()));
}

#[test]
fn an_index_forgets_entries_that_were_trimmed_unread() {
    let mut host = cold_stream(200);
    assert_eq!(found(&host, &by_score(Some(2))), [200, 199]);
    for first in [41, 46, 181] {
        run(&mut host, xtrim(TrimKeep::MinId(id(first)), BLOCKS));
        assert!(host.files.take_reads().len() <= 1);
        assert_eq!(found(&host, &by_score(None)), Vec::from_iter((first..=200).rev()));
        assert_eq!(check(&host.machine, &host.files), Ok(()));
        host.evict_all();
    }
}

#[test]
fn a_read_by_score_scans_if_its_index_would_be_too_large() {
    let length = FIELD_INDEX_ENTRIES_MIN + 1;
    let mut host = cold_stream(length);
    for (index_bytes_max, scans_again) in [(Some(1), true), (None, false), (Some(1), true)] {
        host.files.index_bytes_max = index_bytes_max;
        for _ in 0..2 {
            host.files.take_reads();
            assert_eq!(found(&host, &by_score(Some(2))), [length, length - 1]);
        }
        assert_eq!(host.files.take_reads().len() > 3, scans_again, "{index_bytes_max:?}");
    }
}

#[test]
fn a_group_that_reads_cold_entries_fetches_ahead() {
    let mut host = cold_stream(20);
    let paths: Vec<_> = (0..4).map(|_| host.apply(&batch(&[xreadgroup("s", 5)])).1).collect();
    assert_eq!(paths, [Path::Light(2), Path::Light(0), Path::Light(0), Path::Light(0)]);
}

#[test]
fn a_read_of_pending_entries_asks_for_those_behind_the_ones_that_its_batch_acknowledges() {
    let mut host = cold_stream(100);
    run(&mut host, xreadgroup("s", 100));
    host.evict_all();
    let ack = XAck { target: GroupRef { key: key("s"), group: group("g") }, ids: (1..=50).map(id).collect() };
    let Command::XReadGroup(read) = xreadgroup("s", 1) else { unreachable!("xreadgroup makes one") };
    let read = XReadGroup { streams: vec![(key("s"), GroupReadFrom::Pending(id(0)))], ..read };
    assert_ne!(host.apply(&batch(&[Command::XAck(ack), Command::XReadGroup(read)])).1, Path::Heavy);
    assert_eq!(host.files.take_reads().len(), 2, "the section and the block of entry 51");
}

#[test]
fn a_read_of_one_of_many_ready_entries_is_light() {
    use crate::text::command;
    let mut host = cold_stream(2000);
    for text in [
        "XREADGROUP GROUP g gone STREAMS s >",
        "XGROUP SETPOLICY s g ACKWAIT 9000",
        "XGROUP DELCONSUMER s g gone",
    ] {
        run(&mut host, command(text));
    }
    // The read has to look beyond its COUNT.
    run(&mut host, Command::XDel(XDel { key: key("s"), ids: (1..=11).map(id).collect() }));
    host.evict_all();
    assert_ne!(
        host.apply(&batch(&[command("XREADGROUP GROUP g worker COUNT 1 STREAMS s >")])).1,
        Path::Heavy
    );
    assert!((1..=4).contains(&host.files.take_reads().len()));
}

/// The fastest of several rounds, so that a busy machine does not matter.
fn time_of_producing(mut host: Host, length: u64) -> (Duration, BTreeSet<BlobRef>) {
    let mut next = length;
    let round = |_| {
        let began = Instant::now();
        for _ in 0..20 {
            next += 1;
            let keep = [TrimKeep::MaxLength(length), TrimKeep::MinId(id(next - length))][next as usize % 2];
            let adding = batch(&[add(next, b"v", Some(keeping(keep, TrimPrecision::Exact)))]).encode();
            while let Attempt::PrefetchPlan(blobs) =
                host.machine.apply_if_light(&adding, &host.files).expect("known")
            {
                host.files.cache.extend(blobs);
            }
            host.machine.estimate_bytes(at(1), &xrange(length / 2, length / 2 + 9), &host.files);
            let condition = WaitCondition::Entries { key: key("s"), after: id(next - 9) };
            readiness::readiness(&host.machine, at(1), &condition, &host.files);
        }
        began.elapsed()
    };
    let fastest = (0..30).map(round).min().expect("there are rounds");
    assert_eq!(found(&host, &xrange(next, next)), [next], "no batch was heavy");
    (fastest, host.files.cache)
}

#[test]
fn adding_trimming_and_estimating_do_not_depend_on_the_number_of_sections() {
    let [short, long] = [1_000, 200_000].map(|length| time_of_producing(cold_stream(length), length));
    assert_eq!(short.1.len(), long.1.len(), "blobs fetched");
    assert!(long.0 < 3 * short.0, "{:?} with 50 sections, and {:?} with 10,000", short.0, long.0);
}
