//! Random queries.

use super::*;

fn stream_query() -> impl Strategy<Value = Query> {
    let direction = prop_oneof![Just(Direction::Forward), Just(Direction::Backward)];
    let range = (key(), id(), id(), option::of(any::<u64>()), direction).prop_map(
        |(key, start, end, count, direction)| Query::XRange(XRange { key, start, end, count, direction }),
    );
    let score = || any::<f64>().prop_map(|value| Score::new(value).unwrap_or(Score::MIN));
    let by_score = (key(), bytes(), score(), score(), option::of(any::<u64>())).prop_map(
        |(key, field, start, end, count)| {
            Query::XRangeByScore(XRangeByScore { key, field, start, end, count })
        },
    );
    let from = prop_oneof![id().prop_map(ReadFrom::After), Just(ReadFrom::Last), Just(ReadFrom::LastEntry)];
    let groups = || (group(), vec(key(), 0..3)).prop_map(|(group, keys)| GroupsExist { group, keys });
    let pending = ((key(), group(), any::<u64>()), id(), id(), any::<u64>(), option::of(consumer()));
    let pending = pending.prop_map(|((key, group, min_idle_ms), start, end, count, consumer)| {
        Query::XPendingRange(query::PendingRange { key, group, min_idle_ms, start, end, count, consumer })
    });
    prop_oneof![
        key().prop_map(Query::XLen),
        (key(), id(), id()).prop_map(|(key, start, end)| Query::XInfoCount(key, start, end)),
        range,
        by_score,
        (option::of(any::<u64>()), budget(), vec((key(), from), 0..3))
            .prop_map(|(count, budget, streams)| Query::XRead(XRead { count, budget, streams })),
        (key(), group())
            .prop_map(|(key, group)| Query::XPendingSummary(query::PendingSummary { key, group })),
        pending,
        key().prop_map(Query::XInfoStream),
        (key(), any::<u64>()).prop_map(|(key, count)| Query::XInfoStreamFull(XInfoStreamFull { key, count })),
        key().prop_map(Query::XInfoGroups),
        (key(), group()).prop_map(|(key, group)| Query::XInfoConsumers(XInfoConsumers { key, group })),
        groups().prop_map(Query::GroupsExist),
        groups().prop_map(Query::GroupsAllowNoAck),
    ]
}

pub(super) fn query() -> impl Strategy<Value = Query> {
    let form = prop_oneof![
        Just(DeadlineForm::SecondsLeft),
        Just(DeadlineForm::MillisLeft),
        Just(DeadlineForm::UnixSeconds),
        Just(DeadlineForm::UnixMillis),
    ];
    let property = prop_oneof![
        Just(Property::ReferenceCount),
        Just(Property::IdleTime),
        Just(Property::AccessFrequency),
        Just(Property::MemoryBytes),
    ];
    let slot = (0u16..16_384).prop_map(|raw| Slot::new(raw).expect("below the bound"));
    let scan = (key(), any::<(u64, u64)>(), option::of(Just(KeyType::Stream)), option::of(bytes()));
    let scan = scan.prop_map(|(key, (from, count), key_type, pattern)| {
        Query::Scan(Scan { database: key.database(), from: KeyPosition::new(from), count, key_type, pattern })
    });
    prop_oneof![
        4 => stream_query(),
        1 => vec(key(), 0..3).prop_map(Query::Exists),
        1 => key().prop_map(Query::KeyType),
        1 => (key(), form).prop_map(|(key, form)| Query::TimeToLive(TimeToLive { key, form })),
        1 => (key(), bytes())
            .prop_map(|(key, pattern)| Query::Keys(Keys { database: key.database(), pattern })),
        1 => scan,
        1 => option::of(key()).prop_map(|key| Query::KeyCount(key.map(|key| key.database()))),
        1 => Just(Query::KeyspaceCounts),
        1 => slot.clone().prop_map(Query::CountKeysInSlot),
        1 => (slot, any::<u64>()).prop_map(|(slot, count)| Query::KeysInSlot(KeysInSlot { slot, count })),
        1 => vec(key(), 0..3).prop_map(Query::KeyVersions),
        1 => key().prop_map(Query::Dump),
        1 => (key(), property)
            .prop_map(|(key, property)| Query::KeyProperty(KeyProperty { key, property })),
    ]
}
