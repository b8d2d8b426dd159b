//! `rivermark keys`, `rivermark get` and `rivermark channels`.

use std::cmp::Reverse;
use std::io::{IsTerminal, stdout};

use anyhow::{bail, ensure};
use rivermark_inspect::keys::{
    Channels, KeyListing, KeyRow, KeyType, KeysRequest, ValuePage, ValueRequest, ValueType,
};
use rivermark_inspect::{Gap, Parameters, link};
use rivermark_output::human::{bytes, count};
use rivermark_output::{say, say_err, write};

use crate::client::Client;
use crate::inspect::arguments::{ChannelsArguments, GetArguments, KeysArguments};
use crate::inspect::repeat::Verdict;
use crate::inspect::table;
use crate::table::{ReportFormat, Table, or_unknown};

pub(crate) async fn list(client: &Client, arguments: &KeysArguments) -> anyhow::Result<Verdict> {
    let KeysArguments { kind, db, limit, .. } = *arguments;
    let is_sorted = arguments.sort.is_some();
    let at_once =
        if is_sorted { KeysRequest::LIMIT_MAX } else { limit.saturating_add(1).min(KeysRequest::LIMIT_MAX) };
    let pattern = arguments.pattern.as_ref().or(arguments.matching.as_ref()).cloned();
    let mut request = KeysRequest { pattern, db, kind, cursor: 0, limit: at_once };
    let mut rows: Vec<KeyRow> = Vec::new();
    let mut gaps: Vec<Gap> = Vec::new();
    while is_sorted || rows.len() <= limit {
        let page: KeyListing = client.ask(&request.path()).await?;
        for gap in page.gaps {
            if !gaps.contains(&gap) {
                gaps.push(gap);
            }
        }
        rows.extend(page.rows);
        if is_sorted {
            rows.sort_by_key(|row| Reverse(row.bytes));
            rows.truncate(limit.saturating_add(1));
        }
        let Some(cursor) = page.cursor else { break };
        request.cursor = cursor.parse()?;
    }
    let more = rows.len() > limit;
    rows.truncate(limit);
    if !is_sorted {
        rows.sort_by(|one, other| one.key.cmp(&other.key));
    }
    match arguments.format {
        ReportFormat::Json => {
            say!("{}", table::json(&serde_json::json!({ "gaps": gaps, "rows": rows, "more": more }))?)
        }
        ReportFormat::Table => say!("{}", key_table(&rows).for_stdout()),
    }
    Ok(finish(more, "keys", &gaps))
}

fn key_table(rows: &[KeyRow]) -> Table {
    let cells = |row: &KeyRow| {
        let [length, size, ttl] =
            [row.length.map(count), row.bytes.map(bytes), row.show_ttl()].map(or_unknown);
        [row.key.to_string(), row.kind.name().to_owned(), row.db.to_string(), length, size, ttl]
    };
    Table::new(["KEY", "TYPE", "DB", "LENGTH", "BYTES", "EXPIRES"], 2, rows.iter().map(cells))
}

fn finish(more: bool, noun: &str, gaps: &[Gap]) -> Verdict {
    if more {
        say_err!("there are more {noun}; --limit shows them");
    }
    for gap in gaps {
        say_err!("rivermark: {}", table::gap(gap));
    }
    if gaps.iter().any(|gap| gap.as_of.is_none()) { Verdict::Unknown } else { Verdict::Done }
}

pub(crate) async fn get(client: &Client, arguments: &GetArguments) -> anyhow::Result<Verdict> {
    let GetArguments { key, db, offset, limit, .. } = arguments;
    let path = |got: usize| {
        let limit = (limit - got).min(ValueRequest::LIMIT_MAX);
        ValueRequest { offset: offset + got, limit, ..ValueRequest::of(key.clone(), *db) }.path()
    };
    let mut value: ValuePage = client.ask(&path(0)).await?;
    while value.more && value.members.len() < *limit {
        let next: ValuePage = client.ask(&path(value.members.len())).await?;
        value.members.extend(next.members);
        value.more = next.more;
    }
    let is_string = match value.row.kind.0 {
        KeyType::Stream | KeyType::None => bail!("`{key}` is a stream, which `rivermark peek` shows"),
        KeyType::Value(ValueType::String) => true,
        KeyType::Value(ValueType::Hash | ValueType::Set | ValueType::SortedSet | ValueType::List) => false,
    };
    ensure!(
        is_string || !arguments.raw,
        "--raw is for strings, and `{key}` is a {}: use --json",
        value.row.kind.name()
    );
    if arguments.format == ReportFormat::Json {
        say!("{}", table::json(&value)?);
        return Ok(finish(value.more, "members", &value.gaps));
    }
    if !arguments.raw {
        say!("{}\n", key_table(std::slice::from_ref(&value.row)).for_stdout());
    }
    for member in &value.members {
        match (&member.field, &member.score) {
            (Some(field), _) => match member.ttl_ms.filter(|_| !arguments.raw) {
                Some(ms) => {
                    say!("{field}={}  (expires in {})", member.value, rivermark_output::human::duration(ms))
                }
                None => say!("{field}={}", member.value),
            },
            (None, Some(score)) => say!("{score}  {}", member.value),
            (None, None) if arguments.raw && !stdout().is_terminal() => write(&member.value.0),
            (None, None) => say!("{}", member.value),
        }
    }
    Ok(finish(value.more, "members", &value.gaps))
}

pub(crate) async fn channels(client: &Client, arguments: &ChannelsArguments) -> anyhow::Result<Verdict> {
    let channels: Channels = client
        .ask(&link("/v1/channels", &Parameters::default().with_all("match", &arguments.pattern)))
        .await?;
    let rows =
        channels.rows.iter().map(|row| [row.name.to_string(), row.kind.clone(), count(row.subscribers)]);
    match arguments.format {
        ReportFormat::Json => say!("{}", table::json(&channels)?),
        ReportFormat::Table => say!("{}", Table::new(["NAME", "KIND", "SUBSCRIBERS"], 2, rows).for_stdout()),
    }
    if channels.matched > channels.rows.len() as u64 {
        say_err!(
            "showing {} of {}; a pattern selects others",
            count(channels.rows.len() as u64),
            count(channels.matched)
        );
    }
    Ok(Verdict::Done)
}
