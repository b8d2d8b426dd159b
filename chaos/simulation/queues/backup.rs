//! What a backup must have of the queues: their policies, and all work that was unfinished, wherever it was at that moment.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use anyhow::{Result, bail};
use rivermark_commands::query::{Direction, PendingRange, XRange};
use rivermark_commands::{NoBlobs, Outcome, Query, dead_letter};
use rivermark_oracle::Reply;
use rivermark_oracle::queues::{Call, Queue, Request, Retention};
use rivermark_stream::Machine;
use rivermark_tests::Reply as Wire;
use rivermark_types::{DatabaseIndex, EntryId, GroupName, StreamKey};
use rivermark_workload::Connection;
use rivermark_workload::replies::field;
use tokio::time::{Instant, sleep};

use crate::final_checks;

const RESUME_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_PAUSE: Duration = Duration::from_millis(500);

pub fn key(name: &str) -> StreamKey {
    StreamKey::new(DatabaseIndex::default(), name.to_owned().into())
}

/// What a backup that was taken during `span_ns` lacks. Entries are checked in the queues that have no retention.
///
/// # Errors
/// If the backup lacks a stream or a group.
pub fn violations(contents: &Machine, span_ns: &Range<u64>, queue: &Queue) -> Result<Vec<String>> {
    let mut found = Vec::new();
    let calls = || queue.calls.iter().filter(|call| call.invoked_ns < span_ns.end);
    let is_before = |call: &&Call| call.ended_ns < span_ns.start && queue.retention == Retention::Forever;
    let deleted =
        calls().filter_map(|call| if let Request::Delete { id } = call.request { Some(id) } else { None });
    let deleted: BTreeSet<EntryId> = deleted.collect();
    let mut saved = deleted.clone();
    for query in [Query::XRange, Query::XRangeDelayed] {
        let Outcome::Entries(entries) = ask(contents, &query(all(&queue.key)))? else {
            bail!("cannot read {}", queue.key)
        };
        saved.extend(entries.iter().map(|entry| entry.id));
    }
    for call in calls().filter(is_before) {
        if let (Request::Add { .. }, Some(Reply::Added { id })) = (&call.request, &call.reply)
            && !saved.contains(id)
        {
            found.push(format!("lacks {id} of {}", queue.key));
        }
    }
    for (group, policy) in &queue.groups {
        let name = GroupName::new(group.clone().into());
        match ask(contents, &Query::XInfoPolicy(key(&queue.key), Some(name.clone())))? {
            Outcome::GroupPolicy(info) if info.policy.ack_wait_ms == policy.ack_wait_ms => {}
            other => found.push(format!("lacks the policy of {group} in {}: {other:?}", queue.key)),
        }
        let mut kept = unfinished(contents, &queue.key, name, policy.dead_letter.as_deref())?;
        let mut delivered = BTreeSet::new();
        for call in calls().filter(|call| call.group == *group) {
            match (&call.request, &call.reply) {
                (Request::Ack { ids }, _) => kept.extend(ids),
                (_, Some(Reply::Deliveries { entries })) if is_before(&call) => {
                    delivered.extend(entries.iter().map(|entry| entry.id))
                }
                _ => {}
            }
        }
        let lost = delivered.difference(&kept).filter(|id| !deleted.contains(id));
        found.extend(
            lost.map(|id| {
                format!("has {id} of {} neither pending in {group} nor as a dead letter", queue.key)
            }),
        );
    }
    Ok(found)
}

/// Policies are suspended during a restore. Returns a finding if those of a stream stay so.
///
/// # Errors
/// If the cluster does not serve.
pub async fn wait_until_resumed(connection: &mut Connection, key: &str) -> Result<Option<String>> {
    let deadline = Instant::now() + RESUME_TIMEOUT;
    while field(&final_checks::ask(connection, &["XINFO", "POLICY", key]).await?, "suspended")
        != Some(&Wire::Integer(0))
    {
        if Instant::now() >= deadline {
            return Ok(Some(format!("the policies of {key} have not resumed after its restore")));
        }
        sleep(POLL_PAUSE).await;
    }
    Ok(None)
}

/// The entries that are pending in a group, or are dead letters from it.
fn unfinished(
    contents: &Machine,
    stream: &str,
    group: GroupName,
    dead: Option<&str>,
) -> Result<BTreeSet<EntryId>> {
    let start = EntryId::MIN;
    let end = EntryId::MAX;
    let range =
        PendingRange { key: key(stream), group, start, end, count: u64::MAX, min_idle_ms: 0, consumer: None };
    let Outcome::PendingRange(pending) = ask(contents, &Query::XPendingRange(range))? else {
        bail!("{stream} lacks a group")
    };
    let mut ids: BTreeSet<EntryId> = pending.iter().map(|entry| entry.id).collect();
    // A dead letter is a delayed entry while its stream cannot take it.
    for query in dead.into_iter().flat_map(|dead| [Query::XRange(all(dead)), Query::XRangeDelayed(all(dead))])
    {
        if let Outcome::Entries(letters) = ask(contents, &query)? {
            let originals =
                letters.iter().filter_map(|letter| dead_letter::value(letter.fields?, dead_letter::ID));
            ids.extend(originals.filter_map(|id| EntryId::parse(id, 0).ok()));
        }
    }
    Ok(ids)
}

pub fn all(name: &str) -> XRange {
    XRange {
        key: key(name),
        start: EntryId::MIN,
        end: EntryId::MAX,
        count: None,
        direction: Direction::Forward,
    }
}

fn ask(contents: &Machine, query: &Query) -> Result<Outcome> {
    Ok(contents.try_query(contents.last_stamp(), query, &NoBlobs)?)
}
