//! `rivermark peek`.

use std::io::{IsTerminal, stderr, stdout};
use std::time::{Duration, Instant};

use rivermark_inspect::search::{Order, SearchRequest, SearchResults, Skipped};
use rivermark_inspect::{Delivery, Entries, EntriesRequest, Entry, Gap, Id, JobState};
use rivermark_output::human::{bytes, count, utc};
use rivermark_output::{is_closed, say, say_err, write};
use rivermark_types::glob::glob_matches;
use rivermark_types::{EntryId, TimeId};

use crate::client::Client;
use crate::inspect::arguments::PeekArguments;
use crate::inspect::repeat::{Verdict, repeat};
use crate::inspect::table;
use crate::table::{ReportFormat, or_unknown};

const FOLLOW_INTERVAL: Duration = Duration::from_millis(250);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);
const ENTRIES_AT_ONCE: usize = 1000;
/// How much of an entry a line shows, unless it is searched or one field is asked for.
pub(crate) const VALUE_BYTES_SHOWN: usize = 256;
pub(crate) const FIELDS_SHOWN: usize = 64;

pub(crate) async fn run(client: &Client, arguments: &PeekArguments) -> anyhow::Result<Verdict> {
    let interval = arguments.watch.or(arguments.follow.then_some(FOLLOW_INTERVAL));
    let next = Some(arguments.start().map(|start| start.first).unwrap_or_default());
    let end = arguments.until.as_ref().map_or(Id(EntryId::MAX), |until| until.last);
    anyhow::ensure!(
        next <= Some(end),
        "the range ends before it begins: --until must be the later time, as in --since 1h --until 30m"
    );
    let mut peek = Peek {
        client,
        arguments,
        next,
        end,
        skipped: Skipped::default(),
        now: 0,
        is_stale: false,
        follows: interval.is_some(),
        examined: 0,
        has_printed: false,
        reported: Instant::now(),
    };
    for (flag, position) in [("--from", arguments.start()), ("--until", arguments.until.as_ref())] {
        if let Some(position) = position {
            peek.check_position(flag, &position.text).await?;
        }
    }
    // Of pending entries, the oldest are those that need attention.
    let mut begins_at_end = arguments.start().is_none() && arguments.group.is_none() && !arguments.delayed;
    repeat(interval, async || {
        if std::mem::take(&mut begins_at_end) {
            peek.print_newest().await?;
        } else {
            peek.print_next(if peek.follows { usize::MAX } else { arguments.limit() }).await?;
        }
        if peek.is_search() && !peek.has_printed && !peek.follows && arguments.limit() > 0 {
            peek.explain_no_match();
        }
        let skipped = std::mem::take(&mut peek.skipped);
        for warning in &skipped.warnings(peek.examined) {
            say_err!("rivermark: {warning}");
        }
        Ok(Verdict::Done)
    })
    .await
}

struct Peek<'a> {
    client: &'a Client,
    arguments: &'a PeekArguments,
    /// The id after the newest entry that was read. `None` after the greatest possible id.
    next: Option<Id>,
    end: Id,
    /// Since the last warning.
    skipped: Skipped,
    /// The timestamp of the latest response.
    now: u64,
    is_stale: bool,
    follows: bool,
    /// How many entries were read or searched.
    examined: u64,
    has_printed: bool,
    /// When the progress of a search was last shown.
    reported: Instant,
}

/// The response to one request.
struct Step {
    /// The entries that passed the node's filter.
    entries: Vec<Entry>,
    /// The first and the last entry that the node examined.
    examined: Option<(Id, Id)>,
    more: bool,
}

impl Peek<'_> {
    async fn check_position(&mut self, flag: &str, typed: &str) -> anyhow::Result<()> {
        if TimeId::check_plausible(typed).is_ok() {
            return Ok(());
        }
        let newest = self.list(self.request(None, Id(EntryId::MAX), 1)).await?.entries;
        self.examined = 0;
        let checked = newest.first().map_or(Ok(()), |entry| entry.id.check_position(typed));
        checked.map_err(|question| anyhow::anyhow!("{flag}: {question}"))
    }

    async fn print_newest(&mut self) -> anyhow::Result<()> {
        let mut found = Vec::new();
        let mut to = Some(self.end.0);
        while let Some(last) = to {
            let wanted = self.arguments.limit() - found.len();
            let Step { entries, examined, more } = self.read(None, Id(last), wanted).await?;
            if let Some((newest, _)) = examined.filter(|_| last == EntryId::MAX) {
                self.next = newest.0.successor().map(Id);
            }
            to = examined.and_then(|(_, oldest)| oldest.0.predecessor());
            found.extend(entries.into_iter().filter_map(|entry| select(entry, self.arguments)).take(wanted));
            if !more || found.len() == self.arguments.limit() {
                break;
            }
        }
        if !self.arguments.reverse {
            found.reverse();
        }
        found.iter().try_for_each(|entry| self.print(entry))
    }

    async fn print_next(&mut self, mut wanted: usize) -> anyhow::Result<()> {
        let mut held_back = Vec::new();
        while self.next.is_some_and(|next| next <= self.end) && !is_closed() {
            let Step { entries, examined, more } = self.read(self.next, self.end, wanted).await?;
            let Some((_, newest)) = examined else { break };
            self.next = newest.0.successor().map(Id);
            for entry in entries.into_iter().filter_map(|entry| select(entry, self.arguments)).take(wanted) {
                wanted -= 1;
                if self.arguments.reverse {
                    held_back.push(entry);
                } else {
                    self.print(&entry)?;
                }
            }
            if !more || wanted == 0 {
                break;
            }
        }
        held_back.iter().rev().try_for_each(|entry| self.print(entry))
    }

    /// With `from`, the oldest entries come first.
    async fn read(&mut self, from: Option<Id>, to: Id, wanted: usize) -> anyhow::Result<Step> {
        let scope = self.request(from, to, wanted);
        let filter = self.arguments.filter();
        if filter.is_empty() {
            return self.list(scope).await;
        }
        let order = if from.is_some() { Order::OldestFirst } else { Order::NewestFirst };
        let found: SearchResults =
            self.client.ask(&SearchRequest { scope, filter, order, cursor: None }.path()).await?;
        self.record(found.now, &found.gaps, found.searched);
        self.skipped = self.skipped.plus(found.skipped);
        self.show_progress(&found);
        Ok(Step {
            entries: found.entries.into_iter().map(|found| found.entry).collect(),
            examined: found.searched_from.zip(found.searched_to),
            more: found.cursor.is_some(),
        })
    }

    async fn list(&mut self, request: EntriesRequest) -> anyhow::Result<Step> {
        let Entries { now, gaps, more, entries } = self.client.ask(&request.path()).await?;
        self.record(now, &gaps, entries.len() as u64);
        let examined = entries.first().zip(entries.last()).map(|(first, last)| (first.id, last.id));
        Ok(Step { entries, examined, more })
    }

    fn request(&self, from: Option<Id>, to: Id, wanted: usize) -> EntriesRequest {
        let PeekArguments { stream, db, group, pattern, field, format, .. } = self.arguments;
        let is_clipped = *format == ReportFormat::Table && !self.is_search() && field.is_none();
        EntriesRequest {
            from,
            to: Some(to),
            group: group.clone(),
            state: self.arguments.state,
            delayed: self.arguments.delayed,
            limit: if pattern.is_some() { ENTRIES_AT_ONCE } else { wanted.clamp(1, ENTRIES_AT_ONCE) },
            bytes_max: is_clipped.then_some(VALUE_BYTES_SHOWN),
            fields_max: is_clipped.then_some(FIELDS_SHOWN),
            ..EntriesRequest::of(stream.clone(), *db)
        }
    }

    fn is_search(&self) -> bool {
        self.arguments.pattern.is_some() || !self.arguments.filter().is_empty()
    }

    fn record(&mut self, now: u64, gaps: &[Gap], examined: u64) {
        if !std::mem::replace(&mut self.is_stale, !gaps.is_empty()) {
            for gap in gaps {
                say_err!("rivermark: {}", table::gap(gap));
            }
        }
        self.now = now;
        self.examined += examined;
    }

    /// Tells a person who is waiting how far a long search has come.
    fn show_progress(&mut self, found: &SearchResults) {
        let Some(reached) = found.cursor.filter(|_| stderr().is_terminal()) else { return };
        if self.reported.elapsed() >= PROGRESS_INTERVAL {
            self.reported = Instant::now();
            let left = found.remaining.map(|left| format!(", {} left", count(left))).unwrap_or_default();
            say_err!("rivermark: searched {} entries, as far as {reached}{left}", count(self.examined));
        }
    }

    /// Without this, a search that finds nothing would look like an empty stream.
    fn explain_no_match(&self) {
        let is_literal = self.arguments.pattern.as_ref().is_some_and(|pattern| !pattern.0.contains(&b'*'));
        let hint =
            if is_literal { "; --match compares whole values, and --contains finds a part" } else { "" };
        say_err!("rivermark: no entry matches ({} searched){hint}", count(self.examined));
    }

    fn print(&mut self, entry: &Entry) -> anyhow::Result<()> {
        self.has_printed = true;
        match self.arguments.format {
            ReportFormat::Json => say!("{}", table::json(entry)?),
            ReportFormat::Table if self.arguments.raw => self.print_raw(entry),
            ReportFormat::Table => say!("{}", line(entry, self.now)),
        }
        Ok(())
    }

    fn print_raw(&self, entry: &Entry) {
        if entry.fields.is_empty() {
            say_err!("rivermark: entry {} does not have this field", entry.id);
        }
        let is_alone = self.arguments.limit() == 1 && !self.follows && entry.fields.len() == 1;
        for (_, value) in &entry.fields {
            if stdout().is_terminal() {
                say!("{value}");
            } else if is_alone {
                write(&value.0);
            } else {
                write(&[&value.0[..], b"\n"].concat());
            }
        }
    }
}

/// Applies `--field` and `--match`.
fn select(mut entry: Entry, arguments: &PeekArguments) -> Option<Entry> {
    if let Some(field) = &arguments.field {
        let all = entry.fields.into_iter().zip(entry.value_bytes);
        (entry.fields, entry.value_bytes) = all.filter(|((name, _), _)| name == field).unzip();
    }
    let is_shown = arguments.format == ReportFormat::Table && !arguments.raw;
    let is_decoded_by_node = arguments.field.is_none() && arguments.filter().is_empty();
    if arguments.pattern.is_some() || (is_shown && !is_decoded_by_node) {
        entry.decode_whole();
    }
    let mut values =
        entry.fields.iter().map(|(_, value)| value).chain(entry.decoded.iter().map(|decoded| &decoded.value));
    let matches = arguments
        .pattern
        .as_ref()
        .is_none_or(|pattern| values.any(|value| glob_matches(&pattern.0, &value.0)));
    entry.decoded.retain(|_| is_shown);
    matches.then_some(entry)
}

pub(crate) fn line(entry: &Entry, now: u64) -> String {
    let mut cells = vec![
        or_unknown(
            entry
                .added_at
                .or(entry.due_at.filter(|_| entry.delivery.is_none()))
                .map(|time| utc(time) + " UTC"),
        ),
        entry.id.to_string(),
    ];
    cells.extend(entry.delivery.as_ref().map(|pending| delivery(pending, now)));
    cells.extend(fields(entry));
    cells.join("  ")
}

pub(crate) fn fields(entry: &Entry) -> Vec<String> {
    let mut cells = Vec::new();
    for (place, ((name, value), whole)) in entry.fields.iter().zip(&entry.value_bytes).enumerate() {
        cells.push(match entry.decoded(place) {
            Some(it) => {
                format!("{name}=({}) {}{}", it.encoding, it.value, if it.is_clipped { "…" } else { "" })
            }
            None if *whole > value.0.len() as u64 => format!("{name}={value}… ({})", bytes(*whole)),
            None => format!("{name}={value}"),
        });
    }
    if entry.fields_left_out > 0 {
        cells.push(format!("… ({} more)", entry.fields_left_out));
    }
    cells
}

fn delivery(delivery: &Delivery, now: u64) -> String {
    let Some(number) = delivery.deliveries else { return "[failed]".to_owned() };
    match delivery.state() {
        JobState::Leased => format!(
            "[delivery {number} to {}, {}]",
            delivery.consumer.clone().unwrap_or_default(),
            table::ago(now, delivery.delivered_at)
        ),
        JobState::Waiting => format!("[waiting after delivery {number}]"),
        JobState::Ready if number == 0 => "[ready]".to_owned(),
        JobState::Ready => format!("[ready after delivery {number}]"),
        JobState::Queued => "[queued behind an entry of its key]".to_owned(),
        JobState::Parked => "[parked]".to_owned(),
    }
}
