//! `rivermark dead-letters list | redrive`.

use anyhow::Context;
use rivermark_inspect::Id;
use rivermark_inspect::policy::{
    DeadLetter, DeadLetters, DeadLettersRequest, LETTERS_MAX, PolicyChange, PolicyChangeResult,
    REDRIVE_COUNT_MAX,
};
use rivermark_output::human::{count, utc};
use rivermark_output::{is_closed, say, say_err};

use super::arguments::{ListArguments, RedriveArguments};
use crate::client::Client;
use crate::inspect::{FIELDS_SHOWN, ReportFormat, VALUE_BYTES_SHOWN, fields, table};
use crate::table::or_unknown;

/// Passes up to `request.limit` letters to `found`, and returns the id at which more may follow.
async fn search(
    client: &Client,
    mut request: DeadLettersRequest,
    mut found: impl FnMut(DeadLetter) -> anyhow::Result<()>,
) -> anyhow::Result<Option<Id>> {
    let (mut wanted, mut is_stale) = (request.limit, false);
    loop {
        request.limit = wanted.min(LETTERS_MAX);
        let page: DeadLetters = client.ask(&request.path()).await?;
        if !std::mem::replace(&mut is_stale, !page.gaps.is_empty()) {
            page.gaps.iter().for_each(|gap| say_err!("rivermark: {}", table::gap(gap)));
        }
        wanted = wanted.saturating_sub(page.letters.len());
        page.letters.into_iter().try_for_each(&mut found)?;
        request.from = page.next;
        if wanted == 0 || page.next.is_none() || is_closed() {
            return Ok(page.next);
        }
    }
}

pub async fn list(client: &Client, arguments: &ListArguments) -> anyhow::Result<()> {
    let ListArguments { limit, from, reverse, ref group } = *arguments;
    let is_table = group.access.format == ReportFormat::Table;
    let request = DeadLettersRequest {
        source: group.target(),
        from: from.map(|(first, last)| if reverse { last } else { first }),
        reverse,
        limit,
        bytes_max: is_table.then_some(VALUE_BYTES_SHOWN),
        fields_max: is_table.then_some(FIELDS_SHOWN),
    };
    let mut is_empty = true;
    let print = |letter: DeadLetter| {
        is_empty = false;
        say!("{}", if is_table { line(&letter) } else { table::json(&letter)? });
        Ok(())
    };
    match search(client, request, print).await? {
        Some(next) if !is_closed() => {
            say_err!("rivermark: more letters may follow: go on with --from {next}")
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
    let head = [
        or_unknown(letter.added_at.map(|time| utc(time) + " UTC")),
        letter.entry.id.to_string(),
        format!("[{reason}{delivery}{consumer}]"),
    ];
    head.into_iter().chain(fields(&letter.entry)).collect::<Vec<_>>().join("  ")
}

pub async fn redrive(client: &Client, arguments: &RedriveArguments) -> anyhow::Result<()> {
    let target = arguments.group.target();
    let mut wanted = arguments.count;
    if arguments.all {
        // Entries that fail again become letters again, so redriving until none is left might never end.
        let request = DeadLettersRequest {
            limit: usize::MAX,
            fields_max: Some(0),
            ..DeadLettersRequest::of(target.clone())
        };
        wanted = 0;
        let count_one = |_| {
            wanted += 1;
            Ok(())
        };
        search(client, request, count_one).await?;
    }
    let mut sent = 0;
    while sent < wanted {
        let batch = (wanted - sent).min(REDRIVE_COUNT_MAX);
        let result =
            client.change(&PolicyChange::Redrive { target: target.clone(), count: batch }.path()).await;
        let result: PolicyChangeResult = if sent == 0 {
            result
        } else {
            result.context(format!("stopped after {} letters", count(sent as u64)))
        }?;
        let redriven = result.redriven.unwrap_or(0) as usize;
        sent += redriven;
        // After a short batch, more letters may be those that have failed again. With --all, they were counted.
        if redriven == 0 || (redriven < batch && !arguments.all) {
            break;
        }
    }
    match arguments.group.access.format {
        ReportFormat::Json => say!("{}", serde_json::json!({ "redriven": sent })),
        ReportFormat::Table => {
            say!("sent {} dead {} back", count(sent as u64), if sent == 1 { "letter" } else { "letters" })
        }
    }
    Ok(())
}
