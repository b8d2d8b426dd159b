//! `rivermark dead-letters list | redrive | discard`.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use anyhow::Context;
use rivermark_inspect::Id;
use rivermark_inspect::policy::{
    DEAD_LETTERS_MAX, DeadLetter, DeadLetterAction, DeadLetters, DeadLettersRequest, PolicyChange,
    PolicyChangeResult, REDRIVE_COUNT_MAX,
};
use rivermark_output::human::{count, utc};
use rivermark_output::{is_closed, say, say_err};
use rivermark_types::EntryId;

use super::arguments::{Choice, DiscardArguments, GroupArguments, ListArguments, RedriveArguments};
use crate::client::{Client, Failure};
use crate::consent;
use crate::inspect::{FIELDS_SHOWN, VALUE_BYTES_SHOWN, fields, table};
use crate::table::{ReportFormat, or_unknown};

/// Keeps a URL within what proxies accept.
const IDS_PER_REQUEST: usize = 300;

/// Passes up to `request.limit` dead letters to `found`, and returns the id at which more may follow.
async fn search(
    client: &Client,
    mut request: DeadLettersRequest,
    range: RangeInclusive<Id>,
    mut found: impl FnMut(DeadLetter) -> anyhow::Result<()>,
) -> anyhow::Result<Option<Id>> {
    let mut wanted = request.limit;
    let mut is_stale = false;
    let first = request.from;
    loop {
        request.limit = wanted.min(DEAD_LETTERS_MAX);
        let page: DeadLetters = client.ask(&request.path()).await?;
        if !std::mem::replace(&mut is_stale, !page.gaps.is_empty()) {
            for gap in &page.gaps {
                say_err!("rivermark: {}", table::gap(gap));
            }
        }
        for stream in page.streams_left_out.iter().filter(|_| request.from == first) {
            say_err!("rivermark: more dead letters may be in `{stream}`, which this user may not read");
        }
        wanted = wanted.saturating_sub(page.letters.len());
        page.letters.into_iter().filter(|letter| range.contains(&letter.id)).try_for_each(&mut found)?;
        request.from = page.next.filter(|next| range.contains(next));
        if wanted == 0 || request.from.is_none() || is_closed() {
            return Ok(request.from);
        }
    }
}

pub async fn list(client: &Client, arguments: &ListArguments) -> anyhow::Result<()> {
    let ListArguments { limit, ref from, ref since, ref until, reverse, ref group } = *arguments;
    let range = since.as_ref().map_or(Id(EntryId::MIN), |it| it.first)
        ..=until.as_ref().map_or(Id(EntryId::MAX), |it| it.last);
    anyhow::ensure!(!range.is_empty(), "the range ends before it begins: --until must be the later time");
    let start = from.as_ref().or(if reverse { until } else { since }.as_ref());
    let is_table = group.access.format == ReportFormat::Table;
    let request = DeadLettersRequest {
        from: start.map(|it| if reverse { it.last.min(*range.end()) } else { it.first.max(*range.start()) }),
        reverse,
        limit,
        bytes_max: is_table.then_some(VALUE_BYTES_SHOWN),
        fields_max: is_table.then_some(FIELDS_SHOWN),
        ..DeadLettersRequest::of(group.target())
    };
    let mut is_empty = true;
    let print = |letter: DeadLetter| {
        is_empty = false;
        say!("{}", if is_table { line(&letter) } else { table::json(&letter)? });
        Ok(())
    };
    match search(client, request, range, print).await? {
        Some(next) if !is_closed() => {
            say_err!("rivermark: more dead letters may follow: go on with --from {next}")
        }
        None if is_empty && is_table => say_err!("rivermark: found no dead letters"),
        _ => {}
    }
    Ok(())
}

fn line(letter: &DeadLetter) -> String {
    let reason = or_unknown(letter.reason.as_ref().map(ToString::to_string));
    let delivery = letter.deliveries.map(|number| format!(" after delivery {number}")).unwrap_or_default();
    let consumer = letter.consumer.as_ref().map(|name| format!(" to {name}")).unwrap_or_default();
    let error = letter.error.as_ref().map(|error| format!(": {error}")).unwrap_or_default();
    let head = [
        or_unknown(letter.added_at.map(|time| utc(time) + " UTC")),
        letter.entry.id.to_string(),
        format!("[{reason}{delivery}{consumer}{error}]"),
    ];
    head.into_iter().chain(fields(&letter.entry)).collect::<Vec<_>>().join("  ")
}

/// The ids in the dead-letter stream. It fails if one that was named is not there, so that a typing mistake changes nothing.
async fn find(client: &Client, group: &GroupArguments, choice: &Choice) -> anyhow::Result<Vec<Id>> {
    let from = choice.id.iter().min().copied();
    let request = DeadLettersRequest {
        from,
        limit: usize::MAX,
        fields_max: Some(0),
        ..DeadLettersRequest::of(group.target())
    };
    let named: BTreeSet<Id> = choice.job.iter().chain(&choice.id).copied().collect();
    let mut missing = named.clone();
    let mut ids = Vec::new();
    let mut others = BTreeSet::new();
    let take = |letter: DeadLetter| {
        let name = if choice.job.is_empty() { letter.id } else { letter.entry.id };
        missing.remove(&name);
        if choice.all || named.contains(&name) {
            ids.push(letter.id);
        } else {
            others.insert(letter.id);
        }
        Ok(())
    };
    search(client, request, Id(EntryId::MIN)..=Id(EntryId::MAX), take).await?;
    if let Some(id) = ids.iter().find(|id| others.contains(id)) {
        anyhow::bail!(
            "nothing was changed, because two dead-letter streams of the group have an entry {id}: choose both jobs, \
             or name the stream with XDEL or XGROUP REDRIVE's FROM"
        );
    }
    let Some(id) = missing.first() else { return Ok(ids) };
    let what = if choice.job.is_empty() {
        format!("{id}: for the ids that `list` prints, use --job")
    } else {
        format!("of the job {id}")
    };
    Err(Failure::Missing(format!("nothing was changed, because the group has no dead letter {what}")).into())
}

async fn act(
    client: &Client,
    group: &GroupArguments,
    action: DeadLetterAction,
    ids: &[Id],
) -> anyhow::Result<()> {
    let mut done = 0;
    for ids in ids.chunks(IDS_PER_REQUEST) {
        done +=
            apply(client, PolicyChange::Chosen { target: group.target(), action, ids: ids.to_vec() }, done)
                .await?;
    }
    report(group, action, done);
    Ok(())
}

/// Returns how many dead letters it has affected.
async fn apply(client: &Client, change: PolicyChange, done: usize) -> anyhow::Result<usize> {
    let result = client.change::<PolicyChangeResult>(&change.path()).await;
    let result =
        if done == 0 { result } else { result.context(format!("stopped after {}", dead_letters(done))) }?;
    Ok(result.redriven.or(result.discarded).unwrap_or(0) as usize)
}

fn dead_letters(number: usize) -> String {
    format!("{} dead {}", count(number as u64), if number == 1 { "letter" } else { "letters" })
}

fn report(group: &GroupArguments, action: DeadLetterAction, done: usize) {
    let (field, text) = match action {
        DeadLetterAction::Redrive => ("redriven", format!("sent {} back", dead_letters(done))),
        DeadLetterAction::Discard => ("discarded", format!("discarded {}", dead_letters(done))),
    };
    match group.access.format {
        ReportFormat::Json => say!("{}", serde_json::json!({ field: done })),
        ReportFormat::Table => say!("{text}"),
    }
}

pub async fn discard(client: &Client, arguments: &DiscardArguments) -> anyhow::Result<()> {
    let DiscardArguments { choice, yes, group } = arguments;
    anyhow::ensure!(
        choice.all || choice.job.len() + choice.id.len() > 0,
        "choose dead letters with --job, --id or --all"
    );
    let ids = find(client, group, choice).await?;
    if !ids.is_empty() {
        consent::ask(&format!("this permanently deletes {}", dead_letters(ids.len())), *yes)?;
    }
    act(client, group, DeadLetterAction::Discard, &ids).await
}

pub async fn redrive(client: &Client, arguments: &RedriveArguments) -> anyhow::Result<()> {
    let RedriveArguments { count, choice, group } = arguments;
    if choice.job.len() + choice.id.len() > 0 {
        return act(client, group, DeadLetterAction::Redrive, &find(client, group, choice).await?).await;
    }
    // Entries that fail again become dead letters again, so redriving until none is left might never end.
    let wanted = if choice.all { find(client, group, choice).await?.len() } else { *count };
    let mut sent = 0;
    while sent < wanted {
        let batch = (wanted - sent).min(REDRIVE_COUNT_MAX);
        let redriven =
            apply(client, PolicyChange::Redrive { target: group.target(), count: batch }, sent).await?;
        sent += redriven;
        // After a short batch, more dead letters may be those that have failed again. With --all, they were counted.
        if redriven == 0 || (redriven < batch && !choice.all) {
            break;
        }
    }
    report(group, DeadLetterAction::Redrive, sent);
    Ok(())
}
