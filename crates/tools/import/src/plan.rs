//! The decisions of the import, as functions of what both sides hold: whether a stream at the target may be
//! changed, and which commands make it equal to the source.

use std::collections::{BTreeMap, BTreeSet};

use redis::Cmd;
use rivermark_types::EntryId;

use crate::model::{ApproxTime, Group, GroupDetails, Key, Name, Pending, Stream, Summary};

pub(crate) const IDS_PER_COMMAND: usize = 200;
const COMMANDS_PER_TRANSACTION: usize = 500;

/// Why a key at the target is left alone.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Conflict {
    #[error("the target has newer entries than the source")]
    NewerEntries,
    #[error(
        "group {0} has read or acknowledged more at the target, or SETID or REDRIVE has set it back at the source"
    )]
    GroupAhead(Name),
    #[error("another client changed it at the target during the import")]
    Changed,
    #[error("the key holds a different type at the target")]
    OtherType,
    #[error("group {0} exists only at the target")]
    OwnGroup(Name),
    #[error("its newest entry at the target is not at the source, or has been trimmed there")]
    Unrelated,
    #[error("the source may have evicted it, or lost it in a migration, so this may be the only copy")]
    Vanished,
    #[error("its contents or its TTL differ at the target")]
    OtherValue,
    #[error("it differs at the target, and streams there show that programs have switched over")]
    SwitchedOver,
}

impl Conflict {
    /// Whether `--replace` applies. It does not where applications seem to have switched over already, so that
    /// rerunning an old command cannot undo their writes.
    pub fn is_replaceable(&self) -> bool {
        matches!(self, Self::OwnGroup(_) | Self::Unrelated | Self::OtherValue)
    }

    /// Whether this conflict of a stream means that applications use the target.
    pub fn shows_switch(&self) -> bool {
        matches!(self, Self::NewerEntries | Self::GroupAhead(_) | Self::Changed)
    }
}

/// Checks from the summaries alone whether the target's stream can be an earlier copy of the source's.
pub(crate) fn conflict(source: &Summary, target: &Summary) -> Option<Conflict> {
    if target.last_id > source.last_id {
        return Some(Conflict::NewerEntries);
    }
    let conflicts = target.groups.iter().filter_map(|(name, copy)| match source.groups.get(name) {
        Some(group) => (copy.cursor > group.cursor).then(|| Conflict::GroupAhead(name.clone())),
        None => Some(Conflict::OwnGroup(name.clone())),
    });
    conflicts.min_by_key(Conflict::is_replaceable)
}

/// Creates a stream without entries, which no single command does.
pub(crate) fn create_empty(key: &Key) -> Vec<Cmd> {
    let mut create = key.command("XGROUP CREATE");
    let mut destroy = key.command("XGROUP DESTROY");
    create.arg("rivermark-import").arg("$").arg("MKSTREAM");
    destroy.arg("rivermark-import");
    vec![create, destroy]
}

/// The XTRIM that removes the entries that the source has trimmed.
pub(crate) fn trim(key: &Key, source: &Summary, target: &Summary) -> Option<Cmd> {
    let mut command = key.command("XTRIM");
    match (source.oldest, target.oldest?) {
        (Some(oldest), copied) if copied >= oldest => return None,
        (Some(oldest), _) => command.arg("MINID").arg(oldest.to_string()),
        (None, _) => command.arg("MAXLEN").arg(0),
    };
    Some(command)
}

/// Whether the source's counters rule out that its stream continues the one that was copied.
pub(crate) fn counters_contradict(source: &Summary, target: &Summary) -> bool {
    let Some((counted, copied)) = source.counters.zip(target.counters) else { return false };
    let is_all_new = source.oldest.is_some_and(|oldest| oldest > target.last_id);
    counted.added.saturating_sub(if is_all_new { source.length } else { 0 }) < copied.added
}

/// Whether the last id and the counters agree, as far as the source has them and XSETID can set them.
pub(crate) fn counters_agree(source: &Summary, target: &Summary) -> bool {
    source.last_id == target.last_id
        && source.counters.zip(target.counters).is_none_or(|(counted, copied)| {
            let settable = [counted.max_deleted, counted.max_deleted.min(source.last_id)];
            counted.added == copied.added
                && (counted.max_deleted == EntryId::MIN || settable.contains(&copied.max_deleted))
        })
}

/// Sets the last id and the counters. Only Rivermark accepts a greatest deleted id beyond the last id, and only with
/// FORCE.
pub(crate) fn set_id(key: &Key, source: &Summary, target: &Summary, is_forced: bool) -> Cmd {
    let mut command = key.command("XSETID");
    command.arg(source.last_id.to_string());
    if let Some(counters) = source.counters {
        let max_deleted =
            if is_forced { counters.max_deleted } else { counters.max_deleted.min(source.last_id) };
        command.arg("ENTRIESADDED").arg(counters.added.max(target.length)).arg(is_forced.then_some("FORCE"));
        command.arg("MAXDELETEDID").arg(max_deleted.to_string());
    }
    command
}

/// Copies the counters, the settings and the deadline, and removes groups that the source has removed.
/// `ahead_ms` is how far the target's clock is ahead of this machine's.
pub(crate) fn properties(key: &Key, source: &Stream, target: &Stream, ahead_ms: i64) -> Vec<Cmd> {
    let wanted = &source.summary;
    let present = &target.summary;
    let mut list = CommandList { key, commands: Vec::new() };
    if !counters_agree(wanted, present) {
        list.commands.push(set_id(key, wanted, present, false));
    }
    if let Some(((seconds, count), _)) = wanted.idempotence.zip(present.idempotence).filter(|(a, b)| a != b) {
        list.add("XCFGSET").arg("IDMP-DURATION").arg(seconds).arg("IDMP-MAXSIZE").arg(count);
    }
    for name in present.groups.keys().filter(|name| !wanted.groups.contains_key(name)) {
        list.add("XGROUP DESTROY").arg(&name.0);
    }
    if !ApproxTime::agree(source.deadline, target.deadline) {
        list.commands.push(set_deadline(key, source, ahead_ms));
    }
    list.commands
}

pub(crate) fn set_deadline(key: &Key, source: &Stream, ahead_ms: i64) -> Cmd {
    match source.deadline {
        Some(deadline) => key.command("PEXPIREAT").arg(deadline.plus(ahead_ms).ms).take(),
        None => key.command("PERSIST"),
    }
}

/// The transactions that make a group at the target equal to that at the source.
///
/// The cursor moves back first, and forward only past pending entries that are copied. So wherever the import is interrupted, an entry up
/// to the target's cursor that is pending only at the source must have been acknowledged at the target. The cursor moves with each
/// transaction, or a copy that is used after an interruption would repeat finished jobs after later ones.
///
/// A new group gets its `policy` at once, because a worker that is already waiting for it would ignore ORDERFIELD and FILTER. The policy
/// also precedes entries that may be queued, because XNACK queues them only in an ordered group.
pub(crate) fn group(
    key: &Key,
    name: &Name,
    (wanted, source): (&Group, &GroupDetails),
    (present, target): (Option<&Group>, &GroupDetails),
    policy: Option<Cmd>,
    ahead_ms: i64,
) -> Vec<Vec<Cmd>> {
    let mut list = CommandList { key, commands: Vec::new() };
    let outdated = outdated(source, target);
    if present.is_none() {
        list.add("XGROUP CREATE").arg(&name.0).arg(0);
    }
    if present.is_some_and(|present| present.cursor > wanted.cursor) {
        list.add("XGROUP SETID").arg(&name.0).arg(wanted.cursor.to_string());
    }
    if present.is_none() || outdated.iter().any(|(_, it)| it.delivered.is_none() && it.deliveries == 0) {
        list.commands.extend(policy);
    }
    for consumer in source.consumers.difference(&target.consumers) {
        list.add("XGROUP CREATECONSUMER").arg(&name.0).arg(&consumer.0);
    }
    let acknowledged = target.pending.keys().filter(|id| !source.pending.contains_key(id));
    for ids in acknowledged.map(EntryId::to_string).collect::<Vec<_>>().chunks(IDS_PER_COMMAND) {
        list.add("XACK").arg(&name.0).arg(ids);
    }
    // By the number of the transaction.
    let mut cursors = BTreeMap::new();
    // Entries that one read delivered together take one command.
    for alike in outdated.chunk_by(|a, b| a.1 == b.1).flat_map(|alike| alike.chunks(IDS_PER_COMMAND)) {
        let (last, _) = alike[alike.len() - 1];
        cursors.insert(list.commands.len() / COMMANDS_PER_TRANSACTION, last.min(wanted.cursor));
        let ids: Vec<String> = alike.iter().map(|(id, _)| id.to_string()).collect();
        let Pending { owner, delivered, deliveries } = alike[0].1;
        let command = match delivered {
            Some(delivered) => {
                let claim = list.add("XCLAIM").arg(&name.0).arg(&owner.0).arg(0).arg(ids);
                claim.arg("TIME").arg(delivered.plus(ahead_ms).ms.max(0)).arg("JUSTID")
            }
            None => list.add("XNACK").arg(&name.0).arg("FAIL").arg("IDS").arg(ids.len()).arg(ids),
        };
        command.arg("RETRYCOUNT").arg(deliveries).arg("FORCE");
    }
    // The source may have deleted a consumer after its pending entries were read. A policy keeps those there, but not while suspended.
    let owners: BTreeSet<_> =
        source.pending.values().filter(|it| it.delivered.is_some()).map(|it| &it.owner).collect();
    for consumer in target.consumers.difference(&source.consumers).filter(|it| !owners.contains(it)) {
        list.add("XGROUP DELCONSUMER").arg(&name.0).arg(&consumer.0);
    }
    let present = present.copied().unwrap_or_default();
    if (present.cursor, present.entries_read) != (wanted.cursor, wanted.entries_read) {
        let command = list.add("XGROUP SETID").arg(&name.0).arg(wanted.cursor.to_string());
        command.arg(wanted.entries_read.map(|read| ("ENTRIESREAD", read)));
    }
    let mut transactions: Vec<_> =
        list.commands.chunks(COMMANDS_PER_TRANSACTION).map(<[_]>::to_vec).collect();
    for (number, cursor) in cursors {
        if cursor > present.cursor && number + 1 < transactions.len() {
            transactions[number]
                .push(key.command("XGROUP SETID").arg(&name.0).arg(cursor.to_string()).take());
        }
    }
    transactions
}

/// The source's pending entries that the target lacks, or has with another owner, time or count.
pub(crate) fn outdated<'a>(source: &'a GroupDetails, target: &GroupDetails) -> Vec<(EntryId, &'a Pending)> {
    let all = source.pending.iter().map(|(id, pending)| (*id, pending));
    all.filter(|(id, pending)| target.pending.get(id).is_none_or(|copy| !copy.agrees_with(pending))).collect()
}

struct CommandList<'a> {
    key: &'a Key,
    commands: Vec<Cmd>,
}

impl CommandList<'_> {
    fn add(&mut self, words: &str) -> &mut Cmd {
        self.commands.push_mut(self.key.command(words))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::Counters;

    fn name(text: &str) -> Name {
        Name(text.into())
    }

    fn at(cursor: u64) -> Group {
        Group { cursor: EntryId::new(cursor, 0), ..Group::default() }
    }

    /// Rows are id, owner and time of delivery.
    fn group_details(rows: &[(u64, &str, Option<i64>)]) -> GroupDetails {
        let mut group_details = GroupDetails::default();
        for (id, owner, ms) in rows {
            let delivered = ms.map(|ms| ApproxTime { ms, uncertainty_ms: 0 });
            group_details.consumers.extend(ms.map(|_| name(owner)));
            group_details
                .pending
                .insert(EntryId::new(*id, 0), Pending { owner: name(owner), delivered, deliveries: 1 });
        }
        group_details
    }

    fn planned(source: (&Group, &GroupDetails), target: (Option<&Group>, &GroupDetails)) -> Vec<String> {
        let line = |command: &Cmd| {
            let packed = String::from_utf8(command.get_packed_command()).unwrap();
            packed.lines().skip(2).step_by(2).collect::<Vec<_>>().join(" ")
        };
        group(
            &Key { database: 0, name: name("s") },
            &name("g"),
            source,
            target,
            Some(redis::cmd("POLICY")),
            30,
        )
        .iter()
        .flatten()
        .map(line)
        .collect()
    }

    #[test]
    fn a_consumer_is_not_deleted_while_it_owns_a_pending_entry() {
        let target = group_details(&[(1, "gone", Some(0))]);
        let source = GroupDetails { consumers: BTreeSet::new(), ..target.clone() };
        assert_eq!(planned((&at(1), &source), (Some(&at(1)), &target)), [""; 0]);
    }

    #[test]
    fn a_group_update_has_only_changes_uses_the_target_clock_and_sets_the_cursor_last() {
        let source =
            group_details(&[(2, "a", Some(0)), (3, "b", Some(500)), (4, "b", Some(500)), (5, "", None)]);
        let target = group_details(&[(1, "a", Some(0)), (2, "a", Some(0)), (3, "gone", Some(0))]);
        let expected = [
            "XGROUP CREATECONSUMER s g b",
            "XACK s g 1-0",
            "XCLAIM s g b 0 3-0 4-0 TIME 530 JUSTID RETRYCOUNT 1 FORCE",
            "XNACK s g FAIL IDS 1 5-0 RETRYCOUNT 1 FORCE",
            "XGROUP DELCONSUMER s g gone",
            "XGROUP SETID s g 5-0",
        ];
        assert_eq!(planned((&at(5), &source), (Some(&at(3)), &target)), expected);
    }

    #[test]
    fn each_transaction_moves_the_cursor_past_its_pending_entries_but_not_past_the_sources_cursor() {
        let rows: Vec<_> = (1..=1200).map(|id| (id, "a", Some(id as i64))).collect();
        let commands = planned((&at(900), &group_details(&rows)), (Some(&at(0)), &GroupDetails::default()));
        let moves: Vec<_> = (0..)
            .zip(&commands)
            .filter_map(|(index, it)| Some((index, it.strip_prefix("XGROUP SETID s g ")?)))
            .collect();
        assert_eq!(moves, [(500, "499-0"), (1001, "900-0"), (1203, "900-0")]);
    }

    #[test]
    fn a_cursor_goes_back_before_the_entries_beyond_it_are_acknowledged() {
        let target = group_details(&[(5, "", None)]);
        let commands = planned((&at(3), &GroupDetails::default()), (Some(&at(5)), &target));
        assert_eq!(commands[..2], ["XGROUP SETID s g 3-0", "XACK s g 5-0"]);
    }

    #[test]
    fn a_new_group_gets_its_policy_before_anything_else() {
        let none = GroupDetails::default();
        assert_eq!(
            planned((&at(5), &none), (None, &none)),
            ["XGROUP CREATE s g 0", "POLICY", "XGROUP SETID s g 5-0"]
        );
    }

    #[test]
    fn the_policy_precedes_an_entry_that_may_be_queued() {
        let mut source = group_details(&[(5, "", None)]);
        for pending in source.pending.values_mut() {
            pending.deliveries = 0;
        }
        assert_eq!(
            planned((&at(5), &source), (Some(&at(5)), &GroupDetails::default())),
            ["POLICY", "XNACK s g FAIL IDS 1 5-0 RETRYCOUNT 0 FORCE"]
        );
    }

    #[test]
    fn delivery_times_may_differ_by_two_seconds() {
        let delivered = |ms| group_details(&[(1, "a", Some(ms))]);
        let commands = |ms| planned((&at(1), &delivered(ms)), (Some(&at(1)), &delivered(0))).len();
        assert_eq!([2000, 2001].map(commands), [0, 1]);
    }

    #[test]
    fn entries_added_must_cover_the_copied_entries() {
        let summary = |added, length, oldest, last| Summary {
            length,
            oldest: Some(EntryId::new(oldest, 0)),
            last_id: EntryId::new(last, 0),
            counters: Some(Counters { added, max_deleted: EntryId::MIN }),
            ..Summary::default()
        };
        let contradicts = |source| counters_contradict(&source, &summary(5, 5, 1, 5));
        assert_eq!([summary(5, 1, 5, 5), summary(7, 2, 6, 7)].map(contradicts), [false, false]);
        assert_eq!([summary(4, 4, 1, 5), summary(7, 7, 6, 12)].map(contradicts), [true, true]);
    }

    #[test]
    fn a_target_that_is_ahead_is_never_replaceable() {
        let summary = |last, groups: &[(&str, u64)]| Summary {
            last_id: EntryId::new(last, 0),
            groups: groups.iter().map(|(group, cursor)| (name(group), at(*cursor))).collect(),
            ..Summary::default()
        };
        for (target, expected) in [
            (summary(4, &[]), None),
            (summary(5, &[("g", 3)]), None),
            (summary(6, &[("a", 0)]), Some(Conflict::NewerEntries)),
            (summary(5, &[("a", 0)]), Some(Conflict::OwnGroup(name("a")))),
            (summary(5, &[("a", 0), ("g", 4)]), Some(Conflict::GroupAhead(name("g")))),
        ] {
            assert_eq!(conflict(&summary(5, &[("g", 3)]), &target), expected);
        }
    }
}
