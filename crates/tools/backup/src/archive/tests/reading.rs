//! Which point is restored, what the list says, and that no damage goes unnoticed.

use rivermark_types::{DatabaseIndex, ShardId, UnixMillis};

use super::Cluster;
use crate::archive::commands::read_all;
use crate::archive::format::{BadFile, Defect, Header, Name, Previous, Sequence};
use crate::archive::index::Index;
use crate::archive::losses::{Databases, Loss};
use crate::archive::report::describe;
use crate::archive::timeline::{Entry, Timeline, Wanted, choose, flushed_after};

fn loss(at: u32, databases: Databases) -> Loss {
    Loss { shard: ShardId::new(1), at: UnixMillis::new(at.into()), databases }
}

fn second() -> Databases {
    Databases::only(DatabaseIndex::new(2).unwrap())
}

/// A point every ten seconds for each character: `.` is ordinary, `F` follows FLUSHALL, `2` follows FLUSHDB of database 2, and `x` is missing.
fn entries(pattern: &str) -> Vec<Entry> {
    let mut losses: Vec<Loss> = Vec::new();
    let entry = |(number, kind): (u32, char)| {
        if kind == 'F' {
            losses = vec![loss(number, Databases::ALL)];
        } else if kind == '2' {
            losses.push(loss(number, second()));
        }
        let sequence = |number| Sequence { chain: 1, number };
        let time = |number| UnixMillis::new(u64::from(number + 1) * 10_000);
        if kind == 'x' {
            return Err(BadFile { name: sequence(number).file(), defect: Defect::Missing });
        }
        Ok(Header {
            sequence: sequence(number),
            time: time(number),
            interval_ms: 10_000,
            previous: number.checked_sub(1).map(|it| Previous {
                sequence: sequence(it),
                point: 0,
                unchanged_until: time(it),
            }),
            losses: losses.clone(),
            ..Header::default()
        })
    };
    (0..).zip(pattern.chars()).map(entry).collect()
}

#[test]
fn a_time_takes_the_last_point_that_is_not_after_it_unless_that_may_be_missing() {
    for (pattern, ms, expected) in [
        ("...", 9_999, None),
        ("...", 10_000, Some(0)),
        ("...", 29_999, Some(1)),
        ("...", 99_999, Some(2)),
        ("..x.", 20_000, Some(1)),
        ("..x.", 20_001, Some(2)),
        ("..x.", 19_999, Some(0)),
    ] {
        assert_eq!(
            choose(&entries(pattern), Wanted::At(UnixMillis::new(ms)), &[], true),
            expected,
            "{pattern} at {ms}"
        );
    }
}

#[test]
fn the_point_before_a_flush_has_no_part_of_it() {
    for (pattern, expected) in [
        ("...", None),
        (".F", Some(0)),
        ("..F..", Some(1)),
        ("..FF.", Some(1)),
        (".F.F.", Some(2)),
        ("..F.x.", Some(4)),
        (".xF.", Some(1)),
    ] {
        assert_eq!(
            choose(&entries(pattern), Wanted::BeforeFlush(Databases::ALL), &[], true),
            expected,
            "{pattern}"
        );
    }
}

#[test]
fn a_flush_counts_only_for_its_databases_and_even_before_a_point_has_it() {
    let entries = entries("..F..2.");
    let first = Databases::only(DatabaseIndex::default());
    let find = |databases, present: &[Loss]| {
        let found = choose(&entries, Wanted::BeforeFlush(databases), present, true).unwrap();
        (found, flushed_after(&entries, found, databases, present))
    };
    assert_eq!(find(Databases::ALL, &[]), (4, second()));
    assert_eq!(find(first, &[]), (1, first));
    assert_eq!(find(Databases::ALL, &entries[6].as_ref().unwrap().losses), (4, second()));
    assert_eq!(find(Databases::ALL, &[loss(9, Databases::ALL)]), (6, Databases::ALL));
}

#[test]
fn the_list_has_runs_gaps_flushes_and_missing_files() {
    let mut entries = entries("..F..x.");
    entries[4].as_mut().unwrap().time = UnixMillis::new(70_001);
    let lines = Vec::from_iter(describe(&entries).iter().map(ToString::to_string))
        .join("\n")
        .replace("1970-01-01T00:", "")
        .replace(", 0 B", "");
    let expected = "2 points from 00:10.000Z to 00:20.000Z
flush or recovery of all databases between 00:20.000Z and 00:30.000Z
2 points from 00:30.000Z to 00:40.000Z
gap of 30 s between 00:40.000Z and 01:10.001Z
1 point at 01:10.001Z
00000001-00000005.delta is missing, so the rest of chain 1 cannot be restored";
    assert_eq!(lines, expected);
}

#[test]
fn only_our_own_names_belong_to_an_archive() {
    for name in
        ["00000001-00000000.base", "00000001-00000007.delta", "00000002-00000000-00000000000000ff.part"]
    {
        assert_eq!(Name::parse(name).unwrap().to_string(), name);
    }
    for name in [
        "",
        "1-0.base",
        "00000001-00000001.base",
        "00000001-00000000.base.bak",
        "4294967295-00000000.base",
        ".unfinished-a",
    ] {
        assert_eq!(Name::parse(name), None, "{name}");
    }
}

#[tokio::test(start_paused = true)]
async fn every_missing_truncated_or_changed_file_is_found() {
    let cluster = Cluster::new();
    cluster.archive(20, None).await;
    let store = &*cluster.store;
    let first_bad = || {
        let entries = Timeline::whole(store, &Index::list(store).unwrap(), cluster.now()).unwrap();
        let check = |entry: Entry| {
            entry.and_then(|header| read_all(store, &header).map_err(|error| error.downcast().unwrap()))
        };
        entries.into_iter().map(check).find_map(Result::err).map(|bad| bad.name.to_string())
    };
    assert_eq!(first_bad(), None);
    let files = store.files.lock().clone();
    assert!(files.contains_key("00000002-00000001.delta"));
    // Nothing can show that the very last point is missing.
    let last = files.keys().next_back().unwrap();
    for (name, contents) in &files {
        let changed = |at: usize| [&contents[..at], &[contents[at] ^ 1], &contents[at + 1..]].concat().into();
        let length = contents.len();
        let mut variants =
            vec![contents.slice(..0), contents.slice(..length - 1), [contents, &b"x"[..]].concat().into()];
        variants.extend([0, 8, 12, length / 2, length - 1].map(changed));
        for variant in variants {
            store.files.lock().insert(name.clone(), variant);
            assert_eq!(first_bad().as_ref(), Some(name));
        }
        store.files.lock().remove(name);
        assert_eq!(first_bad().as_ref(), (name != last).then_some(name));
        store.files.lock().insert(name.clone(), contents.clone());
    }
}
