//! The dispatch of queries.

use rivermark_commands::BlobResult;
use rivermark_commands::command::Acknowledgement;
use rivermark_commands::outcome::Outcome;
use rivermark_commands::query::Query;
use rivermark_commands::table;
use rivermark_types::KeyPosition;

use super::{dump, joins, keys, policy, size, value, xinfo, xpending, xrange, xrangebyscore, xread};
use crate::keyspace::object::{ObjectRef, wrong_type};
use crate::needs::access::Accesses;
use crate::queries::integer;
use crate::sizes;
use crate::stream::Stream;
use crate::stream::entries::Span;
use crate::view::View;

pub(crate) fn answer(view: &View<'_>, query: &Query) -> BlobResult<Outcome> {
    if view.keyspace.has_values() && query.needs_streams() {
        let group = if let Query::GroupsExist(it) | Query::GroupsAllowNoAck(it) = query {
            Some(&it.group)
        } else {
            None
        };
        if let Some(rejection) = wrong_type(query.keys(), group, |key| view.object(key)) {
            return Ok(Outcome::Rejected(rejection));
        }
    }
    execute(view, query)
}

table! {
    columns {
        fn execute(view: &View<'_>, query: &Query) -> BlobResult<Outcome>;
        /// In bytes; 0 if the outcome has a small, fixed size.
        pub(crate) fn estimate(view: &View<'_>, query: &Query) -> usize;
        /// Adds the entries that it may read as a step of a transaction.
        pub(crate) fn access<'a>(accesses: &mut Accesses<'a>, query: &'a Query) -> ();
    }
    match query {
        Query::XLen(key) => Ok(integer(view.get(key).map_or(0, Stream::length))), 0, ();
        Query::XRange(it) =>
            xrange::answer(view, it), size::of(view, &it.key, |stream| size::of_entries(view, stream, it.into())),
            accesses.on(&it.key).spans.push(it.into());
        Query::XRangeDelayed(it) =>
            Ok(xrange::delayed(view, it)), size::of(view, &it.key, |stream| size::of_delayed(stream, it.count)), ();
        Query::XRangeByScore(it) =>
            xrangebyscore::answer(view, it), size::of(view, &it.key, |stream| size::of_scores(view, stream, it)),
            accesses.on(&it.key).reads_everything = true;
        Query::XRead(it) => xread::answer(view, it), size::of_read(view, it), accesses.read(it);
        Query::XPendingSummary(it) =>
            Ok(xpending::summary(view, it)), size::of_group(view, &it.key, &it.group, |group| group.consumers.memory_bytes()), ();
        Query::XPendingRange(it) =>
            Ok(xpending::range(view, it)), size::of_group(view, &it.key, &it.group, |group| size::of_pending(group, it.count)), ();
        Query::XInfoStream(key) =>
            xinfo::stream(view, key),
            size::of(view, key, |it| size::of_entries(view, it, Span::FIRST) + size::of_entries(view, it, Span::LAST)),
            accesses.on(key).spans.extend([Span::FIRST, Span::LAST]);
        Query::XInfoStreamFull(it) =>
            xinfo::stream_full(view, it), size::of(view, &it.key, |stream| size::of_full_info(view, stream, it.into())),
            accesses.on(&it.key).spans.push(it.into());
        Query::XInfoGroups(key) => Ok(xinfo::groups(view, key)), size::of(view, key, |it| size::of_groups(it, |_| 0)), ();
        Query::XInfoConsumers(it) =>
            Ok(xinfo::consumers(view, it)), size::of_group(view, &it.key, &it.group, |group| group.consumers.memory_bytes()), ();
        Query::XInfoPolicy(key, group) =>
            Ok(policy::answer(view, key, group.as_ref())), size::of(view, key, |it| size::of_policy(it, group.as_ref())), ();
        Query::XInfoAccount(key, group) =>
            Ok(policy::account(view, key, group)), size::of_group(view, key, group, size::of_account), ();
        Query::XInfoExport(key, table, start) =>
            Ok(Outcome::Entries(view.get(key).map(|it| it.export_rows(table, *start)).unwrap_or_default())),
            size::of(view, key, |it| it.export_bytes(table)), ();
        Query::XInfoIdentity(key) => Ok(xinfo::identity(view, key)), 0, ();
        Query::XInfoCount(key, start, end) =>
            xinfo::count(view, key, *start, *end).map(integer), 0,
            accesses.on(key).spans.extend(xinfo::read_by_count(*start, *end));
        // A stream's accounted size lacks the names and the accounts of its groups.
        Query::Dump(key) =>
            dump::answer(view, key),
            view.object(key).map_or(0, ObjectRef::memory_bytes) + size::of(view, key, |it| size::of_groups(it, size::of_account)),
            accesses.on(key).reads_everything = true;
        Query::GroupsExist(it) => Ok(xread::groups_exist(view, it, Acknowledgement::Explicit)), 0, ();
        Query::GroupsAllowNoAck(it) => Ok(xread::groups_exist(view, it, Acknowledgement::Implicit)), 0, ();
        Query::Value(it) => Ok(value::answer(view, it).unwrap_or_else(Outcome::Rejected)), value::estimate(view, it), ();
        Query::Strings(keys) => Ok(value::strings(view, keys)), value::estimate_strings(view, keys), ();
        Query::Combine(it, reply) =>
            Ok(value::answer_combination(view, it, *reply).unwrap_or_else(Outcome::Rejected)), value::estimate_combination(view, it), ();
        Query::CountDistinct(keys) =>
            Ok(value::count_distinct(view, keys).unwrap_or_else(Outcome::Rejected)), value::estimate_strings(view, keys), ();
        Query::Exists(keys) => Ok(keys::exists(view, keys)), 0, ();
        Query::KeyType(key) => Ok(keys::key_type(view, key)), 0, ();
        Query::TimeToLive(it) => Ok(keys::time_to_live(view, it)), 0, ();
        Query::Keys(it) => Ok(keys::keys(view, it)), size::of_keys(view, KeyPosition::START, u64::MAX), ();
        Query::Scan(it) => Ok(keys::scan(view, it)), size::of_keys(view, it.from, it.count), ();
        Query::KeysInSlot(it) =>
            Ok(keys::keys_in_slot(view, it)), size::of_keys(view, KeyPosition::of_slot(it.slot), it.count), ();
        Query::KeyCount(database) => Ok(keys::key_count(view, *database)), 0, ();
        Query::KeyspaceCounts => Ok(keys::keyspace_counts(view)), 0, ();
        Query::ExpiringHashCounts => Ok(keys::expiring_hash_counts(view)), 0, ();
        Query::CountKeysInSlot(slot) => Ok(keys::count_in_slot(view, *slot)), 0, ();
        Query::KeyProperty(it) => Ok(keys::property(view, it)), 0, ();
        Query::KeyVersions(keys) => Ok(keys::versions(view, keys)), keys.len() * sizes::KEY, ();
        // No query is left unanswered, so there is no size to report.
        Query::ReadBatch(_) => Ok(integer(0)), 0, ();
        // The machine has found nothing to refuse.
        Query::Admission { .. } => Ok(Outcome::Done), 0, ();
        Query::PartAdmission { part, .. } => Ok(Outcome::Done), part.len(), ();
        // The host has compared it.
        Query::SlotEpoch(_) => Ok(Outcome::Done), 0, ();
        // Only the host knows.
        Query::Followers { .. } | Query::ReadIndex | Query::KillScript | Query::IsBusy | Query::Published(_) | Query::Point(_) | Query::Script(_) =>
            Ok(Outcome::Nil), 0, ();
        Query::Changes { after, seen } => Ok(keys::changes(view, *after, *seen)), 0, ();
        Query::ListEnd(key) => Ok(joins::list_end(view, key)), 0, ();
        Query::ListHashes { key, from, skipped } => Ok(joins::list_hashes(view, key, *from, *skipped)), 0, ();
        Query::Importing => Ok(keys::importing(view)), 0, ();
        // Decoding a member takes far longer than copying its bytes into a reply.
        Query::PrepareRestore(_, payload) => Ok(dump::prepare_restore(view, payload)), 32 * payload.len(), ();
        Query::Drained { epoch } => Ok(drained(view, *epoch)), 0, ();
        Query::Reservation(id) =>
            Ok(view.cross_shard.reservations.key_of(*id).map_or(Outcome::Done, |_| view.cross_shard.waiting_for(*id))), 0, ();
        Query::MoveWatermarks => Ok(Outcome::MoveWatermarks(view.cross_shard.watermarks())), 0, ();
        Query::Receipt(id) => Ok(view.cross_shard.outcome_of_move(*id)), 0, ();
    }
}

fn drained(view: &View<'_>, epoch: u64) -> Outcome {
    let is_drained = view.migration.is_drained(epoch, view.bounds, view.cross_shard, view.now);
    if is_drained { Outcome::Done } else { Outcome::Waiting { progress: 0 } }
}
