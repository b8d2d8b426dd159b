//! Payloads that real servers created from the commands in `../../payloads/make.sh`.

use rivermark_types::{EntryId, UnixMillis};

use crate::{EntriesRead, Node, Stream, read};

type Pairs = Vec<(Vec<u8>, Vec<u8>)>;

pub(super) const PAYLOADS: &[(&str, &[u8])] = &[
    ("redis-6.0", include_bytes!("../../payloads/redis-6.0")),
    ("redis-7.0", include_bytes!("../../payloads/redis-7.0")),
    ("redis-8.0", include_bytes!("../../payloads/redis-8.0")),
    ("redis-8.6", include_bytes!("../../payloads/redis-8.6")),
    ("valkey-9.1", include_bytes!("../../payloads/valkey-9.1")),
];

/// Not compressed.
pub(super) const SMALL: &[u8] = include_bytes!("../../payloads/redis-8.6-small");

/// Appends a footer without a checksum to a value that begins with its type.
pub(super) fn with_footer(value: &[u8], version: u16) -> Vec<u8> {
    [value, &version.to_le_bytes(), &[0; 8]].concat()
}

/// The live entries of a node.
pub(super) fn entries(node: &Node<'_>) -> Vec<(EntryId, Pairs)> {
    let mut shared = Vec::new();
    let mut live = Vec::new();
    for entry in node.entries().expect("a node") {
        let entry = entry.expect("an entry");
        let strings: Vec<Vec<u8>> = entry.strings().map(|text| text.with_bytes(<[u8]>::to_vec)).collect();
        let pairs: Pairs = match entry.own_fields {
            Some(count) => {
                assert_eq!(strings.len(), 2 * count as usize);
                strings.chunks(2).map(|pair| (pair[0].clone(), pair[1].clone())).collect()
            }
            None => std::iter::zip(shared.clone(), strings).collect(),
        };
        if shared.is_empty() {
            shared = pairs.iter().map(|(field, _)| field.clone()).collect();
        }
        if !entry.is_deleted {
            live.push((entry.id, pairs));
        }
    }
    live
}

fn expected() -> Vec<(EntryId, Pairs)> {
    let pairs = |strings: [(&str, String); 2]| {
        strings.map(|(field, value)| (field.as_bytes().to_vec(), value.into_bytes())).to_vec()
    };
    let many = (1..=300u64).map(|i| {
        let text = format!("text-{i}");
        let number = (-3i64).pow((i % 40) as u32).to_string();
        let pairs = if i % 10 == 0 {
            pairs([("i", i.to_string()), ("other", text)])
        } else {
            pairs([("number", number), ("text", text)])
        };
        (EntryId::new(i, i % 3), pairs)
    });
    let long = [63, 64, 4095, 4096, 16378].map(|length| {
        (EntryId::new(301, length), pairs([("number", "0".into()), ("text", "x".repeat(length as usize))]))
    });
    let deleted = [101, 110, 150, 151, 300];
    many.filter(|(id, _)| id.ms > 100 && !deleted.contains(&id.ms)).chain(long).collect()
}

fn check_groups(name: &str, stream: &Stream<'_>) {
    let [new, old] = &stream.groups[..] else { panic!("{name}: two groups") };
    assert_eq!((&new.name[..], new.last_id, new.consumers.len()), (&b"new"[..], stream.last_id, 0));
    let read = if name == "redis-6.0" { EntriesRead::NotCounted } else { EntriesRead::Unknown };
    assert_eq!((&old.name[..], old.last_id, old.entries_read), (&b"old"[..], EntryId::new(134, 2), read));
    let consumers: Vec<&[u8]> = old.consumers.iter().map(|consumer| &consumer.name[..]).collect();
    assert_eq!(consumers, [&b"42"[..], b"alice", b"idle"]);
    let never = matches!(name, "redis-8.0" | "redis-8.6" | "valkey-9.1");
    assert_eq!(old.consumers[2].active_time.is_none(), never, "{name}: it got nothing");
    assert!(old.consumers.iter().all(|consumer| consumer.seen_time > UnixMillis::new(1 << 40)));
    assert_eq!(old.pending.iter().filter(|pending| pending.consumer == 1).count(), 27);
    assert_eq!(old.pending.iter().filter(|pending| pending.consumer == 0).count(), 4);
    let claimed = old.pending.iter().find(|pending| pending.id.ms == 107).expect("it is pending");
    assert_eq!((claimed.consumer, claimed.delivery_time.get(), claimed.delivery_count), (0, 1_000_000, 7));
    assert!(old.pending.iter().any(|pending| pending.id.ms == 110), "pending, though deleted");
    assert!(old.released.is_empty());
}

#[test]
fn streams_match_what_the_servers_stored() {
    for (name, payload) in PAYLOADS {
        let stream = read(payload, 1 << 20).unwrap_or_else(|error| panic!("{name}: {error}"));
        assert!(stream.nodes.len() > 10, "{name}");
        let found: Vec<_> = stream.nodes.iter().flat_map(entries).collect();
        assert!(found == expected(), "{name}: {found:?}");
        assert_eq!((stream.first_id, stream.last_id), (EntryId::new(102, 0), EntryId::new(301, 16378)));
        let counters = if *name == "redis-6.0" { (EntryId::MIN, 200) } else { (EntryId::new(300, 0), 305) };
        assert_eq!((stream.max_deleted_id, stream.entries_added), counters, "{name}");
        check_groups(name, &stream);
        assert_eq!(stream.idempotence.is_some(), *name == "redis-8.6");
    }
}

#[test]
fn idempotent_ids_are_read() {
    let stream = read(SMALL, 0).expect("a stream that is not compressed");
    let idempotence = stream.idempotence.expect("it has some");
    assert_eq!((idempotence.duration_s, idempotence.ids_max), (100, 100));
    assert_eq!((idempotence.added, idempotence.duplicates), (1, 1));
    let [producer] = &idempotence.producers[..] else { panic!("one producer") };
    assert_eq!(&producer.name[..], b"producer");
    assert_eq!(producer.ids, [(b"id"[..].into(), stream.last_id)]);
}
