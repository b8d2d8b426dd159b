//! Compares and copies the rows of XINFO EXPORT.

use std::collections::BTreeMap;

use rivermark_types::EntryId;
use rivermark_types::limits::BATCH_BYTES_TARGET;
use tokio::try_join;

use super::suspension::{Upgrade, suspend};
use crate::fault::{Fault, Result, if_supported};
use crate::job::{Job, Writer};
use crate::model::{ApproxTime, Entry, Key, Name, list};
use crate::paging::Span;
use crate::server::Server;
use crate::transactions::command_bytes;

/// The pages of a server without XINFO EXPORT. The second fits into a reply whatever the sizes of its entries.
const DELAYED_PER_PAGE: [usize; 2] = [200, 8];
const COMMANDS_PER_TRANSACTION: usize = 500;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Table<'a> {
    Delayed,
    Forged,
    Jobs(&'a Name),
    Origins(&'a Name),
}

/// The fields of a row on both sides; none where it is missing.
#[derive(Default)]
pub(crate) struct Row {
    pub source: Vec<Vec<u8>>,
    pub target: Vec<Vec<u8>>,
}

impl Row {
    /// Compares the rows of a job. Each side runs its own timers, or none, so a wait that is over equals no wait.
    pub fn jobs_agree(&self, now_ms: i64, ignores_queued: bool) -> bool {
        let [source, target] = [&self.source, &self.target].map(|fields| JobState::parse(fields, now_ms));
        source.other_fields == target.other_fields
            && (ignores_queued || source.is_queued == target.is_queued)
            && ApproxTime::agree(source.leased_at, target.leased_at)
            && ApproxTime::agree(Some(source.waits_until), Some(target.waits_until))
    }
}

struct JobState<'a> {
    leased_at: Option<ApproxTime>,
    /// Never in the past.
    waits_until: ApproxTime,
    is_queued: bool,
    other_fields: BTreeMap<&'a [u8], &'a [u8]>,
}

impl<'a> JobState<'a> {
    fn parse(row: &'a [Vec<u8>], now_ms: i64) -> Self {
        let mut fields: BTreeMap<_, _> =
            row.as_chunks().0.iter().map(|[name, value]| (&name[..], &value[..])).collect();
        let mut take = |name: &str| fields.remove(name.as_bytes());
        // A parked job waits for longer than an i64 holds.
        let ms = |value| String::from_utf8_lossy(value).parse().unwrap_or(i64::MAX);
        let exactly = |ms| ApproxTime { ms, uncertainty_ms: 0 };
        // `leased` and `waiting` repeat it.
        take("timer");
        Self {
            leased_at: take("leased").map(ms).map(exactly),
            waits_until: exactly(take("waiting").map_or(now_ms, ms).max(now_ms)),
            is_queued: take("queued").is_some(),
            other_fields: fields,
        }
    }
}

impl Table<'_> {
    fn command(self, words: &str, key: &Key, id: EntryId) -> redis::Cmd {
        let mut command = key.command(words);
        match self {
            Self::Delayed => command.arg("DELAYED"),
            Self::Forged => command.arg("FORGED"),
            Self::Jobs(group) => command.arg("JOBS").arg(&group.0),
            Self::Origins(group) => command.arg("ORIGINS").arg(&group.0),
        };
        command.arg(id.to_string()).take()
    }

    /// Reads a page of a table. `None` if the server has no such table.
    pub async fn page(
        self,
        server: Option<&Server>,
        key: &Key,
        start: EntryId,
    ) -> Result<Option<Vec<Entry>>> {
        let Some(server) = server.filter(|server| server.may_be_rivermark()) else { return Ok(None) };
        let mut reply = match server.query(key, self.command("XINFO EXPORT", key, start)).await {
            Err(fault @ Fault::Forbidden(_)) if matches!(self, Self::Jobs(_)) => return Err(fault),
            reply => if_supported(reply)?,
        };
        if reply.is_none() && self == Self::Delayed {
            let [many, few] = DELAYED_PER_PAGE.map(|count| {
                key.command("XRANGE")
                    .arg(start.to_string())
                    .arg("+")
                    .arg("COUNT")
                    .arg(count)
                    .arg("DELAYED")
                    .take()
            });
            reply = Some(match if_supported(server.query(key, many).await)? {
                Some(reply) => reply,
                None => server.query(key, few).await?,
            });
        }
        reply.map(|reply| list(reply)?.into_iter().map(Entry::parse).collect()).transpose()
    }

    /// Returns the rows that differ in the next page, and takes that page off `rest`. `None` at the end.
    pub async fn compare(
        self,
        job: &Job<'_>,
        key: &Key,
        rest: &mut Option<Span>,
    ) -> Result<Option<BTreeMap<EntryId, Row>>> {
        let Some((start, end)) = rest.take().filter(|span| !span.is_empty()).map(Span::into_inner) else {
            return Ok(None);
        };
        let source = job.source.live().map(|live| &live.server);
        let (source, target) =
            try_join!(self.page(source, key, start), self.page(Some(&job.target), key, start))?;
        // A source that does not tell dead letters from their look-alikes has only dead letters.
        let source = source.or((self == Self::Forged).then(Vec::new));
        let Some((source, target)) = source.zip(target) else { return Ok(None) };
        let Some(reached) = source.last().into_iter().chain(target.last()).map(|row| row.id.min(end)).min()
        else {
            return Ok(None);
        };
        *rest = reached.successor().map(|next| next..=end);
        job.throttle(source.iter().map(Entry::bytes).sum()).await;
        let mut rows: BTreeMap<_, _> =
            source.into_iter().map(|row| (row.id, Row { source: row.fields, target: Vec::new() })).collect();
        for row in target {
            rows.entry(row.id).or_default().target = row.fields;
        }
        rows.retain(|id, row| *id <= reached && row.source != row.target);
        Ok(Some(rows))
    }

    /// The first row that differs in a way that matters.
    pub async fn find(
        self,
        job: &Job<'_>,
        key: &Key,
        span: Span,
        matters: impl Fn(&Row) -> bool,
    ) -> Result<Option<EntryId>> {
        let mut rest = Some(span);
        let _permit = job.reserve_for_group(self.weight()).await;
        while let Some(rows) = self.compare(job, key, &mut rest).await? {
            if let Some((id, _)) = rows.iter().find(|(_, row)| matters(row)) {
                return Ok(Some(*id));
            }
        }
        Ok(None)
    }

    pub async fn copy(self, writer: &Writer<'_>, span: Span) -> Result<()> {
        let Writer { job, key, .. } = *writer;
        let mut rest = Some(span);
        let _permit = job.reserve_for_group(self.weight()).await;
        while let Some(rows) = self.compare(job, key, &mut rest).await? {
            if !rows.is_empty() && !suspend(writer, Upgrade::Avoid).await? {
                break;
            }
            let set = |(id, row): (EntryId, Row)| self.command("XIMPORT SET", key, id).arg(row.source).take();
            write(writer, rows.into_iter().map(set)).await?;
        }
        Ok(())
    }

    /// Returns how much the request for a page counts. Every stream is asked for forged dead letters, and hardly any has some. Other pages
    /// count like those of a large group.
    fn weight(self) -> u64 {
        if self == Self::Forged { 0 } else { u64::MAX }
    }
}

/// Applies the commands in transactions of bounded size.
async fn write(writer: &Writer<'_>, rows: impl Iterator<Item = redis::Cmd>) -> Result<()> {
    let mut commands = Vec::new();
    let mut bytes = 0;
    for row in rows {
        let size = command_bytes(&row);
        if bytes + size > BATCH_BYTES_TARGET || commands.len() >= COMMANDS_PER_TRANSACTION {
            writer.apply(std::mem::take(&mut commands)).await?;
            bytes = 0;
        }
        bytes += size;
        commands.push(row);
    }
    writer.apply(commands).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timers_may_differ_by_two_seconds_and_other_state_not_at_all() {
        let fields = |text: &str| text.split_whitespace().map(Vec::from).collect();
        for (source, target, expected) in [
            ("job 1 timer a leased 1000", "job 1 timer b leased 3000", [true, true]),
            ("job 1 timer a leased 1000", "job 1 timer b leased 3001", [false, false]),
            ("job 1 timer a waiting 6000", "job 1 timer b waiting 8001", [false, false]),
            ("job 1 timer a", "job 1 timer b waiting 1000", [true, true]),
            ("job 1 timer a", "job 1 timer b waiting 7000", [true, true]),
            ("job 1 timer a", "job 1 timer b waiting 7001", [false, false]),
            ("job 1 timer a waiting 18446744073709551615", "job 1 timer b waiting 1", [false, false]),
            ("job 1 timer a", "job 2 timer a", [false, false]),
            ("job 1 timer a", "", [false, false]),
            ("job 1 timer a queued 1", "job 1 timer a", [false, true]),
        ] {
            let row = Row { source: fields(source), target: fields(target) };
            assert_eq!(
                [false, true].map(|ignores_queued| row.jobs_agree(5000, ignores_queued)),
                expected,
                "{source}, {target}"
            );
        }
    }
}
