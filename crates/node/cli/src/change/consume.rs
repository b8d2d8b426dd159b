//! `rivermark consume` and `rivermark ack`.

use std::ops::Range;
use std::time::{Duration, Instant};

use anyhow::bail;
use rivermark_inspect::policy::{PolicyReport, PolicyTarget};
use rivermark_inspect::{CommandReply, Entry, Id, Text};
use rivermark_output::human::count;
use rivermark_output::{failure, is_closed, say, say_err};

use super::arguments::{AckArguments, ConsumeArguments, StreamArguments};
use super::send;
use crate::client::{Client, Failure};
use crate::inspect::{Verdict, line, repeat_until, table};
use crate::table::ReportFormat;

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// For the time that a request takes to arrive.
const CLAIM_MARGIN: Duration = Duration::from_secs(2);
const ENTRIES_AT_ONCE: usize = 100;

pub async fn run(client: &Client, arguments: &ConsumeArguments) -> anyhow::Result<Verdict> {
    let ConsumeArguments { stream, group, limit, follow, .. } = arguments;
    if arguments.create {
        let create = [b"XGROUP", &b"CREATE"[..], &stream.name.0, &group.0, b"0", b"MKSTREAM"].map(Text::of);
        match send(client, stream.db, create.into()).await {
            Err(error) if !error.to_string().starts_with("BUSYGROUP") => return Err(error),
            _ => {}
        }
    }
    let wanted = limit.unwrap_or(if *follow { usize::MAX } else { 10 });
    let mut consumer = Consumer { client, arguments, wanted, reads_own: arguments.ack, first_read: None };
    let mut is_first = true;
    repeat_until(follow.then_some(POLL_INTERVAL), async || {
        let drained = consumer.drain().await;
        if drained.is_err() {
            // The response to a read or to an acknowledgement may have been lost.
            consumer.reads_own = arguments.ack;
        }
        // An error in the first round would end the command, although a node has responded. The next round repeats it.
        let ignores_error = is_first && *follow && consumer.wanted < wanted;
        is_first = false;
        if !ignores_error {
            drained?;
        }
        Ok((Verdict::Done, consumer.wanted == 0))
    })
    .await?;
    if consumer.wanted == wanted && wanted > 0 && !follow {
        say_err!("rivermark: the group has no new entries; --follow waits for some");
    }
    Ok(Verdict::Done)
}

struct Consumer<'a> {
    client: &'a Client,
    arguments: &'a ConsumeArguments,
    wanted: usize,
    /// Whether the consumer may still hold entries from before.
    reads_own: bool,
    /// When it began to hold entries, if it does not acknowledge them.
    first_read: Option<Instant>,
}

impl Consumer<'_> {
    async fn drain(&mut self) -> anyhow::Result<()> {
        let ConsumeArguments { stream, group, ack, .. } = self.arguments;
        let mut unread = 0..u64::MAX;
        while self.wanted > 0 && !is_closed() {
            let began = Instant::now();
            let entries = self.read().await?;
            self.first_read = self.first_read.or((!ack && !entries.is_empty()).then_some(began));
            if entries.is_empty() && !std::mem::take(&mut self.reads_own) {
                // A read gives up after filtering or queueing many entries.
                let Some(now) = self.unread().await.filter(|now| now.start > unread.start) else { break };
                unread = now.start..now.end.min(unread.end);
                if unread.is_empty() {
                    break;
                }
            }
            let ids: Vec<Id> = entries.iter().map(|entry| entry.id).collect();
            for entry in entries {
                self.print(entry)?;
            }
            if *ack && !ids.is_empty() && !is_closed() && failure().is_none() {
                xack(self.client, stream, group, ids.into_iter()).await?;
            }
            anyhow::ensure!(failure().is_none(), "cannot write the output, so the entries stay pending");
        }
        Ok(())
    }

    /// The entries after the cursor of a group that selects its entries, numbered as in its account. `None` with `--follow`, whose
    /// next round goes on anyway.
    async fn unread(&self) -> Option<Range<u64>> {
        let ConsumeArguments { stream, group, follow: false, .. } = self.arguments else { return None };
        let target = PolicyTarget { stream: stream.name.clone(), db: stream.db, group: Some(group.clone()) };
        let row = self.client.ask::<PolicyReport>(&target.path()).await.ok()?.groups.pop()?;
        let account = row.account.filter(|account| account.filtered + row.queued > 0)?;
        let undelivered = account.open.saturating_sub(row.leased + row.waiting + row.ready + row.queued);
        Some(account.offered.saturating_sub(undelivered)..account.offered)
    }

    async fn read(&self) -> anyhow::Result<Vec<Entry>> {
        let ConsumeArguments { stream, group, consumer, claim, .. } = self.arguments;
        let mut command = vec![Text::of("XREADGROUP"), Text::of("GROUP"), group.clone(), consumer.clone()];
        command.extend(["COUNT", &self.wanted.min(ENTRIES_AT_ONCE).to_string()].map(Text::of));
        if let Some(idle) = *claim
            && !self.reads_own
        {
            // The consumer must not claim what it has just printed.
            let idle = idle.max(self.first_read.map_or(Duration::ZERO, |at| at.elapsed() + CLAIM_MARGIN));
            command.extend(["CLAIM", &idle.as_millis().to_string()].map(Text::of));
        }
        command.extend([
            Text::of("STREAMS"),
            stream.name.clone(),
            Text::of(if self.reads_own { "0" } else { ">" }),
        ]);
        match send(self.client, stream.db, command).await {
            Ok(CommandReply::Entries(entries)) => Ok(entries),
            Ok(_) => Ok(Vec::new()),
            Err(error) if matches!(error.downcast_ref(), Some(Failure::Missing(_))) => {
                let reason = why_missing(self.client, stream, group)
                    .await
                    .unwrap_or_else(|| format!("there is no group `{group}` of `{}`", stream.name));
                bail!(Failure::Missing(format!("{reason}: check the name, or add --create to create it")))
            }
            Err(error) => Err(error),
        }
    }

    fn print(&mut self, mut entry: Entry) -> anyhow::Result<()> {
        if entry.fields.is_empty() {
            say_err!("rivermark: entry {} was deleted while it was pending", entry.id);
            return Ok(());
        }
        self.wanted = self.wanted.saturating_sub(1);
        if self.arguments.stream.format == ReportFormat::Json {
            say!("{}", table::json(&entry)?);
        } else {
            entry.decode_whole();
            say!("{}", line(&entry, 0));
        }
        Ok(())
    }
}

/// Says whether the stream or the group is missing. Replies of XREADGROUP and XACK do not.
async fn why_missing(client: &Client, stream: &StreamArguments, group: &Text) -> Option<String> {
    let target = PolicyTarget { stream: stream.name.clone(), db: stream.db, group: Some(group.clone()) };
    if let Err(Failure::Missing(reason)) = client.get(&target.path()).await { Some(reason) } else { None }
}

async fn xack(
    client: &Client,
    stream: &StreamArguments,
    group: &Text,
    ids: impl Iterator<Item = Id>,
) -> anyhow::Result<u64> {
    let head = [Text::of("XACK"), stream.name.clone(), group.clone()];
    Ok(send(client, stream.db, head.into_iter().chain(ids.map(|id| Text::of(id.to_string()))).collect())
        .await?
        .count())
}

pub async fn acknowledge(client: &Client, arguments: &AckArguments) -> anyhow::Result<Verdict> {
    let AckArguments { stream, group, ids } = arguments;
    let ids = std::collections::BTreeSet::from_iter(ids.iter().copied());
    let acknowledged = xack(client, stream, group, ids.iter().copied()).await?;
    match stream.format {
        ReportFormat::Json => say!("{}", serde_json::json!({ "acknowledged": acknowledged })),
        ReportFormat::Table => say!("acknowledged {}", count(acknowledged)),
    }
    let missed = ids.len() as u64 - acknowledged;
    if missed == 0 {
        return Ok(Verdict::Done);
    }
    if let Some(reason) = why_missing(client, stream, group).await {
        bail!(Failure::Missing(reason));
    }
    say_err!("rivermark: {} not pending in the group `{group}` of `{}`", count(missed), stream.name);
    Ok(Verdict::Failed)
}
