//! Merges of lists, sets, sorted sets and hashes, which the shard records.

use rivermark_commands::codec::{Reader, WireValue};
use rivermark_commands::command::{
    CollectionMerge, Join, Joined, Load, Merge, MergeMode, MergeRefusal, MergeResult, StreamTotals,
};
use rivermark_commands::value::End;
use rivermark_commands::{Command, Outcome};
use rivermark_types::{DatabaseIndex, versions};

use super::merging::back_up;
use super::shards::Shards;

const JOIN: Option<Join> = Some(Join { end: End::Back, is_compared: false });

/// A collection under the key `j`, as of one point.
struct Saved(Load, Merge, CollectionMerge);

fn save(shards: &mut Shards, point: u64) -> Saved {
    let (load, merge) = back_up(shards);
    let point_time = shards.both[0].fresh.last_stamp();
    shards.wait(1);
    Saved(load, merge, CollectionMerge { point, point_time, join: None, is_dry_run: false })
}

fn saved_before_flush(command: &str) -> (Shards, Saved) {
    let mut shards = Shards::at_version(versions::JOINED_COLLECTIONS);
    shards.run(command);
    let saved = save(&mut shards, 1);
    shards.everywhere(&Command::FlushAll);
    (shards, saved)
}

impl Saved {
    fn merge(&self, shards: &mut Shards, join: Option<Join>) -> MergeResult {
        shards.run("DEL {j}merging");
        shards.apply(&Command::Load(self.0.clone()));
        self.next_step(shards, join)
    }

    fn next_step(&self, shards: &mut Shards, join: Option<Join>) -> MergeResult {
        let merge =
            Merge { mode: MergeMode::Collection(CollectionMerge { join, ..self.2 }), ..self.1.clone() };
        let Outcome::Bytes(result) = shards.apply(&Command::Merge(Box::new(merge))) else {
            panic!("no result")
        };
        MergeResult::decode(&mut Reader::new(&result)).expect("a result")
    }
}

fn added(added: u64) -> MergeResult {
    MergeResult::Joined(Joined { added, ..Joined::default() })
}

#[test]
fn a_join_adds_what_a_merge_has_left_out_once_and_live_members_win() {
    for (saved, live, end, read, expected, count) in [
        ("RPUSH j b a a", "RPUSH j c a", End::Back, "LRANGE j 0 -1", "RPUSH j c a b a a", 3),
        ("RPUSH j a b", "RPUSH j a b", End::Front, "LRANGE j 0 -1", "RPUSH j a b a b", 2),
        ("RPUSH j a b", "RPUSH j c", End::Front, "LRANGE j 0 -1", "RPUSH j a b c", 2),
        ("ZADD j 1 a 2 b", "ZADD j 9 b 3 c", End::Back, "ZRANGE j 0 -1 WITHSCORES", "ZADD j 1 a 3 c 9 b", 1),
        ("HSET j a 1 b 2", "HSET j b 9 c 3", End::Back, "HGETALL j", "HSET j b 9 c 3 a 1", 1),
        ("SADD j a b", "SADD j b c", End::Back, "SMEMBERS j", "SADD j b c a", 1),
    ] {
        let (mut shards, backup) = saved_before_flush(saved);
        shards.run(expected);
        let expected = shards.run(read);
        shards.run("DEL j");
        shards.run(live);
        shards.run("PEXPIRE j 5000");
        let join = Some(Join { end, is_compared: false });
        assert_eq!(backup.merge(&mut shards, None), MergeResult::LeftOut { members: count }, "{saved}");
        assert_eq!(backup.merge(&mut shards, join), added(count), "{saved}");
        assert_eq!(backup.merge(&mut shards, join), MergeResult::JoinedBefore);
        assert_eq!(backup.merge(&mut shards, None), MergeResult::Kept { is_equal: false });
        assert_eq!(shards.run(read), expected);
        assert!(shards.integer("PTTL j") > 0);
    }
}

#[test]
fn the_record_outlasts_its_key_and_only_a_flush_of_its_database_clears_it() {
    for flush in [Command::FlushAll, Command::FlushDatabase(DatabaseIndex::default())] {
        let (mut shards, backup) = saved_before_flush("RPUSH j a");
        assert_eq!(backup.merge(&mut shards, None), MergeResult::Created);
        shards.run("RPOP j");
        shards.everywhere(&Command::FlushDatabase(DatabaseIndex::new(1).unwrap()));
        assert_eq!(backup.merge(&mut shards, JOIN), MergeResult::JoinedBefore);
        shards.everywhere(&flush);
        shards.run("RPUSH j b");
        assert_eq!(backup.merge(&mut shards, JOIN), added(1), "{flush:?}");
    }
}

#[test]
fn a_list_must_be_compared_unless_only_a_flush_lies_between_it_and_the_point() {
    const REFUSED: MergeResult = MergeResult::Refused(MergeRefusal::NotCompared);
    let (mut shards, first) = saved_before_flush("RPUSH j a");
    let totals = StreamTotals { entries: 1, ..Default::default() };
    shards.apply(&Command::Load(Load { key: first.1.to.clone(), totals: Some(totals), ..first.0.clone() }));
    assert_eq!(first.merge(&mut shards, JOIN), REFUSED, "after a restore");
    let second = save(&mut shards, 2);
    assert_eq!(second.merge(&mut shards, JOIN), REFUSED, "without a flush");
    shards.everywhere(&Command::FlushAll);
    assert_eq!(first.merge(&mut shards, None), MergeResult::Created);
    assert_eq!(second.merge(&mut shards, JOIN), REFUSED, "after a merge of another point");
    let compared = second.merge(&mut shards, Some(Join { end: End::Back, is_compared: true }));
    assert_eq!(compared, MergeResult::Joined(Joined { added: 1, is_created: false, may_overlap: true }));
    assert_eq!(first.merge(&mut shards, JOIN), MergeResult::JoinedBefore);
}

#[test]
fn a_large_join_resumes_behind_the_members_that_it_has_added() {
    let members = Vec::from_iter((0..5000).map(|number| format!("m{number}"))).join(" ");
    let (mut shards, backup) = saved_before_flush(&format!("SADD j {members}"));
    shards.run("SADD j new");
    assert_eq!(backup.merge(&mut shards, JOIN), MergeResult::PartlyJoined { added: 4096 });
    shards.run("DEL j");
    assert_eq!(backup.merge(&mut shards, JOIN), added(904));
    assert_eq!([shards.integer("SCARD j"), shards.integer("EXISTS {j}merging")], [904, 0]);
    assert_eq!(backup.next_step(&mut shards, JOIN), MergeResult::JoinedBefore);
}
