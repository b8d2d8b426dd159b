use proptest::prelude::Rng;
use proptest::test_runner::{RngAlgorithm, TestRng};
use rivermark_commands::command::{HashWrite, ListWrite, SetWrite, SortedSetWrite, ValueWrite, ZAddOptions};
use rivermark_commands::query::{HashRead, ListRead, RandomMembers, SetRead, SortedSetRead, ValueRead};
use rivermark_commands::value::{End, IndexRange, MemberScan, Selection};
use rivermark_types::{Score, UnixMillis, versions};

use super::list::List;
use super::table::{Table, Tree};
use super::*;

const NOW: UnixMillis = UnixMillis::new(1);
const COLLECTIONS: [ValueType; 4] = [ValueType::Hash, ValueType::Set, ValueType::SortedSet, ValueType::List];

#[test]
fn a_value_stays_small_because_millions_are_in_memory() {
    assert!(size_of::<Value>() <= 40, "{}", size_of::<Value>());
}

#[test]
fn a_long_string_is_edited_in_place_unless_a_copy_shares_it() {
    let mut value = Value::string(&[b'a'; 100_000]);
    let address = value.edit_string(100_001, |bytes| bytes.as_ptr());
    for length in 100_002..101_000 {
        assert_eq!(value.edit_string(length, |bytes| bytes.as_ptr()), address);
    }
    let copy = value.clone();
    value.edit_string(0, |bytes| bytes[0] = b'b');
    assert_eq!([&copy, &value].map(|it| it.as_string().map(|bytes| bytes[0])), [Some(b'a'), Some(b'b')]);
    assert!(value.is_valid());
}

/// A collection that is never packed.
fn empty_tree(kind: ValueType) -> Collection {
    match kind {
        ValueType::Hash => Collection::Hash(Table::Tree(Tree::default())),
        ValueType::Set => Collection::Set(Table::Tree(Tree::default())),
        ValueType::SortedSet => Collection::SortedSet(SortedSet::unpacked(&Packed::new(kind))),
        _ => Collection::List(List::unpacked(&Packed::new(kind))),
    }
}

fn addition(kind: ValueType, name: Bytes, number: u32) -> ValueWrite {
    let score = Score::new(f64::from(number % 50) / 3.0 - 4.0).expect("a number");
    match kind {
        ValueType::Hash => {
            let length = if number.is_multiple_of(97) { 9000 } else { number as usize % 9 };
            ValueWrite::Hash(HashWrite::Set(vec![(name, vec![b'v'; length].into())], false))
        }
        ValueType::Set => ValueWrite::Set(SetWrite::Add(vec![name])),
        ValueType::SortedSet => {
            ValueWrite::SortedSet(SortedSetWrite::Add(ZAddOptions::default(), vec![(score, name)]))
        }
        _ if number.is_multiple_of(2) => ValueWrite::List(ListWrite::PushBack(vec![name])),
        _ => ValueWrite::List(ListWrite::PushFront(vec![name])),
    }
}

fn removal(kind: ValueType, name: Bytes, number: u32) -> ValueWrite {
    match (kind, number % 2) {
        (ValueType::Hash, _) => ValueWrite::Hash(HashWrite::Delete(vec![name])),
        (ValueType::Set, 0) => ValueWrite::Set(SetWrite::Pop(Some(2), number.into())),
        (ValueType::Set, _) => ValueWrite::Set(SetWrite::Remove(vec![name])),
        (ValueType::SortedSet, 0) => ValueWrite::SortedSet(SortedSetWrite::PopMin(Some(2))),
        (ValueType::SortedSet, _) => ValueWrite::SortedSet(SortedSetWrite::Remove(vec![name])),
        (_, 0) => ValueWrite::List(ListWrite::Pop(End::Back, Some(2))),
        _ => ValueWrite::List(ListWrite::Remove(-1, name)),
    }
}

fn reads(kind: ValueType, name: Bytes, seed: u64) -> Vec<ValueRead> {
    let cursor = [0, seed % 300, MemberScan::DESCENDING + seed % 300, seed >> 12][seed as usize % 4];
    let page = MemberScan { cursor, count: 7, pattern: None };
    let range = IndexRange { start: (seed % 40) as i64, stop: -2 };
    let random =
        ValueRead::Random(RandomMembers { kind, count: Some(3), with_values: kind != ValueType::Set, seed });
    match kind {
        ValueType::Hash => {
            vec![ValueRead::Hash(HashRead::Get(name)), ValueRead::Hash(HashRead::Scan(page, true)), random]
        }
        ValueType::Set => {
            vec![ValueRead::Set(SetRead::IsMember(name)), ValueRead::Set(SetRead::Scan(page)), random]
        }
        ValueType::SortedSet => vec![
            ValueRead::SortedSet(SortedSetRead::Rank(name, Direction::Backward, true)),
            ValueRead::SortedSet(SortedSetRead::Range(Selection::ByRank(range), Direction::Backward, true)),
            ValueRead::SortedSet(SortedSetRead::Scan(page)),
            random,
        ],
        _ => vec![ValueRead::List(ListRead::Range(range))],
    }
}

fn encoded<'a>(members: impl Iterator<Item = MemberRef<'a>>) -> Vec<u8> {
    let mut out = Vec::new();
    for member in members {
        member.encode(&mut out);
    }
    out
}

#[test]
fn the_form_of_a_collection_changes_no_reply_no_record_and_no_size() {
    let mut random = TestRng::deterministic_rng(RngAlgorithm::ChaCha);
    for kind in COLLECTIONS {
        let mut value = Value::empty(kind);
        let mut tree = empty_tree(kind);
        let mut form_changes = 0;
        for step in 0..4000 {
            let number = random.next_u32();
            let name =
                Bytes::from(format!("{:0width$}", number % 200, width = (number % 200 % 9 * 10) as usize));
            let grows = step % 2000 < 700;
            let write = if random.next_u32().is_multiple_of(10) != grows { addition } else { removal };
            let write = write(kind, name.clone(), random.next_u32());
            let was_packed = matches!(value.contents, Contents::Packed(_));
            assert_eq!(
                value.change_collection(|it| it.write(&write, NOW)),
                Some(tree.write(&write, NOW)),
                "{write:?}"
            );
            form_changes += usize::from(was_packed != matches!(value.contents, Contents::Packed(_)));
            for read in reads(kind, name, random.next_u64()) {
                assert_eq!(
                    value.collection().and_then(|it| it.read(&read, NOW)),
                    tree.read(&read, NOW),
                    "{read:?}"
                );
            }
            let records = encoded(tree.members_from(0));
            assert_eq!(encoded(value.members_from(0)), records);
            let is_packed_by_release_5 = tree.length() <= 32 && tree.text_bytes() <= 2048;
            let released = 56
                + if is_packed_by_release_5 {
                    records.len()
                } else {
                    640 + 48 * tree.length() + tree.text_bytes()
                };
            assert_eq!(value.counted_bytes(10), released);
            assert!(value.counted_bytes(versions::SMALLER_VALUES) <= released);
        }
        assert!((3..40).contains(&form_changes), "{kind:?} changed its form {form_changes} times");
    }
}

#[test]
fn up_to_128_members_are_packed_and_count_for_little_more_than_their_text() {
    for kind in COLLECTIONS {
        let mut value = Value::empty(kind);
        for length in 1..=129 {
            let write = addition(kind, format!("member{length:05}").into(), 1);
            value.change_collection(|it| it.write(&write, NOW));
            assert_eq!(matches!(value.contents, Contents::Packed(_)), length <= 128, "{kind:?} {length}");
            let counted = value.counted_bytes(versions::SMALLER_VALUES);
            assert_eq!(counted <= 32 + 20 * length, length <= 128, "{kind:?} {length} {counted}");
        }
    }
}
