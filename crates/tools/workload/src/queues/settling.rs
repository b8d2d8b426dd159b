//! The beginning and the end of a queue's run.

use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context, Result};
use rivermark_oracle::operation::{Reply, Wait};
use rivermark_oracle::queues::{FinalGroup, FinalQueue, Request, Source};
use rivermark_resp::Reply as Wire;
use rivermark_types::EntryId;
use tokio::time::{Instant, sleep};

use crate::queues::client::QueueClient;
use crate::queues::plans::IDLE_GROUP;
use crate::queues::wire;
use crate::replies::{self, account, entry, field, id, payload_field};

/// A run may end with a few leader changes, after each of which leases are held for 15 s. The oracle reports what is left.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(60);
/// Commands may still arrive this long after their client has given up.
const IN_FLIGHT_TIME: Duration = Duration::from_secs(1);
const POLL_PAUSE: Duration = Duration::from_millis(500);
const DRAIN_COUNT: usize = 100;
const IDLE_CONSUMER: &str = "holder";
const PAGE: &str = "1000";

pub async fn prepare(client: &mut QueueClient) -> Result<()> {
    for words in wire::creation(&client.queue.plan) {
        client.ask(&words).await?;
    }
    if client.queue.plan.queue.groups.contains_key(IDLE_GROUP) {
        client.call(Request::Add { payload: "first".to_owned(), due_ms: None, is_idempotent: false }).await?;
        client.group = IDLE_GROUP.to_owned();
        client.consumer = IDLE_CONSUMER.to_owned();
        client.call(Request::Take { source: Source::Next(Wait::No), count: 1 }).await?;
    }
    Ok(())
}

pub async fn settle(client: &mut QueueClient) -> Result<()> {
    let shared = Rc::clone(&client.queue);
    let queue = &shared.plan.queue;
    sleep(IN_FLIGHT_TIME).await;
    let deadline = Instant::now() + DRAIN_TIMEOUT;
    if queue.groups.contains_key(IDLE_GROUP) {
        client.group = IDLE_GROUP.to_owned();
        client.consumer = IDLE_CONSUMER.to_owned();
        while client.call(Request::DeleteConsumer).await?.is_none() && Instant::now() < deadline {}
    }
    "drain".clone_into(&mut client.consumer);
    loop {
        // In this order, because an entry can only move from the first of these states to the last.
        let mut is_done = number(&client.ask(&["XINFO", "POLICY", &queue.key]).await?, "delayed")? == 0;
        for group in queue.groups.keys() {
            client.group.clone_from(group);
            let info = client.ask(&["XINFO", "POLICY", &queue.key, group]).await?;
            is_done &= field(&info, "next-due").is_some_and(Wire::is_null)
                && number(&info, "owed")? + number(&info, "pause")? == 0;
            is_done &= drain(client).await? == Some(0);
        }
        client.read_clock().await?;
        if is_done || Instant::now() >= deadline {
            break;
        }
        sleep(POLL_PAUSE).await;
    }
    let last = observe(client).await?;
    client.read_clock().await?;
    shared.last.replace(Some(last));
    Ok(())
}

/// Reads and acks until `>` returns nothing. Returns how many entries it got, unless a call failed.
async fn drain(client: &mut QueueClient) -> Result<Option<usize>> {
    let mut total = 0;
    loop {
        let read = Request::Take { source: Source::Next(Wait::No), count: DRAIN_COUNT };
        let Some(Reply::Deliveries { entries }) = client.call(read).await? else { return Ok(None) };
        if entries.is_empty() {
            return Ok(Some(total));
        }
        total += entries.len();
        client.call(Request::Ack { ids: entries.iter().map(|entry| entry.id).collect() }).await?;
    }
}

async fn observe(client: &mut QueueClient) -> Result<FinalQueue> {
    let shared = Rc::clone(&client.queue);
    let key = &*shared.plan.queue.key;
    let entries =
        read_pages(client, &["XRANGE", key], &["COUNT", PAGE], |item| entry(item, payload_field)).await?;
    let added = number(&client.ask(&["XINFO", "STREAM", key]).await?, "entries-added")?;
    let mut last = FinalQueue { entries, added, ..FinalQueue::default() };
    for (group, policy) in &shared.plan.queue.groups {
        let pending = read_pages(client, &["XPENDING", key, group], &[PAGE], first_id).await?;
        let letters = match &policy.dead_letter {
            Some(dead) => {
                read_pages(client, &["XRANGE", dead], &["COUNT", PAGE], |item| wire::letter(item, key, group))
                    .await?
            }
            None => Vec::new(),
        };
        let info = client.ask(&["XINFO", "POLICY", key, group]).await?;
        let [dead_lettered, owed, lost, missed] =
            ["dead-lettered", "owed", "lost", "missed"].map(|name| number(&info, name));
        let dead_lettered = dead_lettered?;
        let owed = owed?;
        let lost = lost?;
        let missed = missed?;
        let account = account(&client.ask(&["XINFO", "POLICY", key, group, "ACCOUNT"]).await?);
        last.groups.insert(
            group.clone(),
            FinalGroup { pending, letters, dead_lettered, owed, lost, missed, account },
        );
    }
    Ok(last)
}

/// Sends a command that has a range of ids between these words, until it has all items.
async fn read_pages<T>(
    client: &mut QueueClient,
    before: &[&str],
    after: &[&str],
    parse: impl Fn(&Wire) -> Option<T>,
) -> Result<Vec<T>> {
    let mut found = Vec::new();
    let mut start = Some(EntryId::MIN);
    while let Some(from) = start {
        let page = client.ask(&[before, &[&from.to_string(), "+"], after].concat()).await?;
        for item in page.items() {
            found.push(
                parse(item).with_context(|| format!("{}: unexpected item {item:?}", before.join(" ")))?,
            );
        }
        start = page.items().last().and_then(first_id).and_then(|id| id.successor());
    }
    Ok(found)
}

fn first_id(item: &Wire) -> Option<EntryId> {
    id(item.items().first()?)
}

fn number(info: &Wire, name: &str) -> Result<u64> {
    field(info, name).and_then(replies::number).with_context(|| format!("no number for {name} in {info:?}"))
}
