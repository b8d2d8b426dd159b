//! Losses and dead letters in a group's row, the count of dead letters, and what retention would remove.

use bytes::Bytes;
use rivermark_commands::codec::WireValue;
use rivermark_commands::command::ClusterInfo;
use rivermark_commands::{Command, NoBlobs, PartBuilder};
use rivermark_types::{DatabaseIndex, EntryId, SessionId, ShardId, Slot, StreamKey, UnixMillis, versions};

use super::policies::{change, peek};
use super::{MINUTE, Replica};
use crate::BacklogState::{Failing, Losing, Ok};
use crate::policy::{DeadLetter, DeadLetters, DeadLettersRequest, RemovalRequest};
use crate::series::Subject;
use crate::{
    Checkpoint, Checkpoints, CountRequest, DeadLetterCount, DeadLetterIndex, EntriesRequest, Id, StatsScan,
    Text, Visibility,
};

const QUEUE: &str = "XGROUP CREATE s g 0 MKSTREAM; XGROUP SETPOLICY s g ACKWAIT 3600000; XADD s 1 f v; XADD s 2 f v; XREADGROUP GROUP g c STREAMS s >;";
const TRIMMED_RETRIES: &str = "XNACK s g FAIL IDS 2 1 2; XTRIM s MAXLEN 0";

fn with_accounts(commands: &str) -> Replica {
    let mut replica = Replica::with("");
    // A dead letter needs to know the shard of its stream.
    let owners = vec![(Slot::new(0).expect("a slot"), ShardId::new(1))];
    let mut part = PartBuilder::new(SessionId::NONE, 0, 0);
    part.push(&Command::ClusterInfo(Box::new(ClusterInfo { epoch: 1, owners, defaults: Vec::new() })));
    replica.commit(part).upgrade_to(versions::ACCOUNTS).run(commands);
    replica
}

#[test]
fn trimmed_retries_are_lost_at_the_first_scan_with_and_without_accounts() {
    for mut replica in [with_accounts(QUEUE), Replica::with(QUEUE)] {
        let row = replica.run(TRIMMED_RETRIES).after(MINUTE).run("XREADGROUP GROUP g c STREAMS s >").group();
        assert_eq!((row.state, row.lost), (Losing, Some(2)));
        assert_eq!(replica.restart_after(10 * MINUTE).group().state, Ok);
    }
}

#[test]
fn an_old_loss_stays_old_in_another_shard_and_after_an_upgrade() {
    let mut replica = with_accounts(QUEUE);
    let current = replica.run(TRIMMED_RETRIES).scan().checkpoint();
    let mut earlier = Vec::new();
    (Subject::group(0, &"s".into(), &"g".into()), (2u64, Some(replica.now))).encode(&mut earlier);
    for _ in 0..3 {
        None::<u64>.encode(&mut earlier);
    }
    let now = replica.after(10 * MINUTE).now;
    for (bytes, state) in [(current, Ok), (earlier.into(), Ok), (Bytes::new(), Losing)] {
        let inherited = Checkpoint::decode(&bytes, now);
        let mut scan = StatsScan::begin(ShardId::new(2), None, UnixMillis::new(now))
            .resuming(Checkpoints { saved: None, inherited: Some(&inherited) });
        while scan.step(&replica.machine, &NoBlobs) {}
        assert_eq!(scan.finish().totals().groups_in(state), 1);
    }
}

#[test]
fn a_dead_letter_makes_its_group_fail_for_ten_minutes() {
    let mut replica = with_accounts(QUEUE);
    assert_eq!(replica.run("XGROUP SETPOLICY s g DEADLETTER d").group().state, Ok);
    let row = replica.after(4000).run("XNACK s g FATAL IDS 2 1 2").group();
    let letters = row.dead_letters.expect("known");
    assert_eq!((row.state, letters.total, letters.per_second), (Failing, 2, Some(0.5)));
    assert_eq!(replica.restart_after(9 * MINUTE).group().state, Failing);
    assert_eq!(replica.restart_after(MINUTE).group().state, Ok);
}

#[test]
fn a_job_that_only_the_group_has_shows_its_fields() {
    let mut replica = with_accounts(QUEUE);
    replica.run("XGROUP SETPOLICY s g DEADLETTER d; XTRIM s MAXLEN 0");
    let request = EntriesRequest { group: Some(Text::of("g")), ..EntriesRequest::of(Text::of("s"), 0) };
    for (visible, fields) in [(&Visibility::ALL[..], 1), (&[Visibility::Pending], 0)] {
        let found = peek(&mut replica, visible, |peek| peek.entries(&request)).expect("visible");
        assert_eq!(found.entries[0].fields.len(), fields);
    }
}

/// For the group `g` of `s`, which was called `old` for its jobs up to 100. Also returns the cost.
fn count(replica: &Replica, index: &mut DeadLetterIndex, budget: u64) -> (DeadLetterCount, u64) {
    let origins = r#"[{"deadletter": "d", "stream": "old", "ids": ["0-0", "100-0"]}]"#;
    let [dead_letter, stream, group] = ["d", "s", "g"].map(Text::of);
    let request = CountRequest {
        dead_letter,
        db: 0,
        stream,
        group,
        origins: serde_json::from_str(origins).expect("valid"),
    };
    let key = StreamKey::new(DatabaseIndex::default(), "d".into());
    let mut left = budget;
    let view = replica.machine.view_of(&key, UnixMillis::new(replica.now), &NoBlobs).expect("it exists");
    index.update(view, &mut left);
    (index.count(view, &request, &mut left), budget - left)
}

#[test]
fn counting_has_a_budget_and_reads_again_only_what_has_changed() {
    let add = |id: u64, stream: &str, job: u64| {
        format!(
            "XADD d {id} f v dead-letter-stream {stream} dead-letter-group g dead-letter-id {job} \
         dead-letter-reason fatal dead-letter-deliveries 1 dead-letter-consumer c;"
        )
    };
    let mut replica =
        Replica::with(&(1..=20_000).map(|id| add(id, ["s", "t"][id as usize % 2], id)).collect::<String>());
    let mut index = DeadLetterIndex::default();
    let (first, _) = count(&replica, &mut index, 1 << 20);
    assert!(first.is_partial && (1..5000).contains(&first.count), "{first:?}");
    for (commands, expected, cost_max) in [
        ("", 10_000, 8 << 20),
        ("", 10_000, 0),
        (&*add(20_001, "s", 1), 10_001, 500),
        ("XDEL d 12000 12001", 10_000, 2 << 20),
        ("XTRIM d MINID 8001", 6000, 2 << 20),
        (&(add(20_002, "old", 100) + &add(20_003, "old", 101)), 6001, 2 << 20),
        (&format!("DEL d; {}", add(5, "s", 1)), 1, 500),
    ] {
        let (found, cost) = count(replica.run(commands), &mut index, u64::MAX);
        assert!(
            found.count == expected && !found.is_partial && cost <= cost_max,
            "{commands}: {found:?} for {cost}"
        );
    }
    replica.upgrade_to(versions::ACCOUNTS).run(&add(6, "s", 2));
    assert_eq!(count(&replica, &mut index, u64::MAX).0.count, 1, "a forged one does not count");
}

#[test]
fn a_page_of_several_streams_skips_and_repeats_nothing() {
    let id = |ms| Id(EntryId::new(ms, 0));
    let page = |ids: &[u64], next: Option<u64>| DeadLetters {
        letters: ids.iter().map(|ms| DeadLetter { id: id(*ms), ..DeadLetter::default() }).collect(),
        next: next.map(id),
        ..DeadLetters::default()
    };
    for (reverse, one, other, expected) in [
        (false, page(&[1, 4], None), page(&[2, 3], Some(9)), page(&[1, 2], Some(3))),
        (false, page(&[], Some(2)), page(&[1, 3], None), page(&[1], Some(2))),
        (false, page(&[1, 2], None), page(&[2, 3], None), page(&[1, 2, 2], Some(3))),
        (true, page(&[4, 1], None), page(&[3], Some(2)), page(&[4, 3], Some(2))),
    ] {
        let request = DeadLettersRequest { reverse, limit: 2, ..DeadLettersRequest::default() };
        assert_eq!(DeadLetters::merge(vec![one, other], &request), expected);
    }
}

#[test]
fn a_preview_says_what_retention_then_removes() {
    let read = "XGROUP CREATE s g 0; XREADGROUP GROUP g c COUNT 150 NOACK STREAMS s >; XREADGROUP GROUP g c COUNT 20 STREAMS s >";
    for (setup, options, removed, unfinished) in [
        (read, "retain-age=1h", 0, 0),
        (read, "retain-age=100s", 200, 50),
        (read, "retain-bytes=1", 200, 50),
        (read, "retain-bytes=1&full-error=yes", 150, 0),
        (read, "retain-acked=no", 150, 0),
        ("XGROUP CREATE s g 0; XREADGROUP GROUP g c COUNT 250 STREAMS s >", "retain-age=100s", 200, 200),
        ("", "retain-acked=no", 0, 0),
        ("", "retain-age=100s&group=g&create", 200, 200),
        ("", "retain-acked=no&group=g&create&only-new", 300, 300),
        ("XGROUP CREATE s g $", "retain-acked=no", 300, 300),
        ("DEL s; XADD s 1 f v", "retain-age=1s", 0, 0),
    ] {
        let mut replica = with_accounts("");
        for _ in 0..300 {
            replica.run("XADD s * f v").after(1000);
        }
        let change = change(&format!("policy/set?stream=s&{options}")).expect(options);
        let request = RemovalRequest::of(&change).expect(options);
        let found =
            peek(replica.run(setup), &Visibility::ALL, |peek| peek.removal(&request, &super::parse_command))
                .expect(options);
        assert_eq!((found.removed, found.unfinished), (removed, unfinished), "{options}");
        let commands = change.commands(None).expect(options);
        replica.apply(commands.iter().map(|words| words.iter().filter_map(Text::readable).collect()));
        let left = replica
            .after(if options.contains("age") { 0 } else { 1000 })
            .run("DEL t")
            .scan()
            .totals()
            .entries;
        assert_eq!(found.entries - left, removed, "{options}");
    }
}

#[test]
fn a_preview_counts_the_trim_that_release_0_4_0_asks_about() {
    let mut replica =
        with_accounts("XADD s 1 f v; XADD s 2 f v; XADD s 3 f v; XADD s 4 f v; XGROUP CREATE s g 0");
    replica.run("XREADGROUP GROUP g c COUNT 2 STREAMS s >; XACK s g 1");
    let mut request = RemovalRequest { trim: Some(Id(EntryId::new(3, 0))), ..RemovalRequest::default() };
    request.target.stream = Text::of("s");
    let found = peek(&mut replica, &Visibility::ALL, |peek| peek.removal(&request, &super::parse_command))
        .expect("a count");
    assert_eq!((found.entries, found.removed, found.unfinished), (4, 3, 2));
}

#[test]
fn trimmed_pending_entries_are_lost_at_once_unless_they_are_still_acknowledged() {
    let trimmed = || {
        let mut replica = Replica::with("");
        replica.upgrade_to(versions::PROTOCOL_VERSION).run(
            "XGROUP CREATE s g 0 MKSTREAM; XADD s 1 f v; XADD s 2 f v; XADD s 3 f v; XADD s 4 f v; XREADGROUP GROUP g c STREAMS s >",
        );
        assert_eq!(replica.run("XDEL s 1").group().lost, Some(0), "a deletion discards its entry");
        let row = replica.after(1000).run("XTRIM s MAXLEN 1").group();
        assert_eq!((row.lost, row.lost_for_good(), row.state), (Some(2), Some(0), Losing));
        replica
    };
    let outcome = |commands| {
        let row = trimmed().after(1000).run(commands).group();
        (row.lost, row.trimmed_pending, row.state)
    };
    assert_eq!(outcome("XAUTOCLAIM s g other 0 0"), (Some(2), 0, Losing));
    assert_eq!(outcome("XTRIM s MAXLEN 0"), (Some(3), 3, Losing));
    assert_eq!(outcome("XACK s g 2 3"), (Some(0), 0, Ok));
}
