//! `XLIMIT SET|LIST|HELP ...`

use bytes::Bytes;
use rivermark_commands::limit::{Limit, Limits, Owner};
use rivermark_types::DatabaseIndex;
use rivermark_types::limits::DATABASES;

use crate::commands::args::Arguments;
use crate::commands::parsed::{LimitCommand, NodeCommand, Parsed};
use crate::commands::streams::options::policy;
use crate::reply_error::ReplyError;

/// `XLIMIT SET <DB index | USER name> limit value [limit value ...]`
pub(crate) fn set(mut arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    let owner = if arguments.option("DB", 1) {
        let index = policy::number("DB", arguments.text()?, 0..=u64::from(DATABASES) - 1)?;
        Owner::Database(DatabaseIndex::new(index as u8).expect("it is in range"))
    } else if arguments.option("USER", 1) {
        Owner::User(arguments.bytes()?)
    } else {
        return Err(invalid("it begins with DB and an index, or with USER and a name"));
    };
    let mut limits = Limits { owner, values: Vec::new() };
    while arguments.left() > 0 {
        let Some(&limit) = limits.owner.limits().iter().find(|limit| arguments.option(option(**limit), 1))
        else {
            return Err(invalid(match limits.owner {
                Owner::Database(_) => "a database takes MEMORY and DISK, each with a value",
                Owner::User(_) => {
                    "a user takes CONNECTIONS, SUBSCRIPTIONS, WRITE-RATE and SCRIPT-SHARE, each with a value"
                }
            }));
        };
        if limits.get(limit).is_some() {
            return Err(ReplyError::OptionTwice(option(limit).into()));
        }
        limits.values.push((limit, value(limit, arguments.bytes()?)?));
    }
    Ok(Parsed::Node(NodeCommand::Limit(LimitCommand::Set(limits))))
}

/// `XLIMIT LIST`
pub(crate) fn list(arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    arguments.end().map(|()| Parsed::Node(NodeCommand::Limit(LimitCommand::List)))
}

pub(crate) fn help(arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    crate::commands::help::reply(
        &arguments,
        &[
            "LIST",
            "    Show the databases and users that have limits.",
            "SET DB <index> [MEMORY <bytes>] [DISK <bytes>]",
            "    Limit what a database stores in the whole cluster. 0 removes a limit.",
            "SET USER <name> [CONNECTIONS <count>] [SUBSCRIPTIONS <count>] [WRITE-RATE <bytes>] [SCRIPT-SHARE <percent>]",
            "    Limit what a user does at each node and router. 0 removes a limit.",
        ],
    )
}

fn option(limit: Limit) -> &'static str {
    match limit {
        Limit::Memory => "MEMORY",
        Limit::Disk => "DISK",
        Limit::Connections => "CONNECTIONS",
        Limit::Subscriptions => "SUBSCRIPTIONS",
        Limit::WriteRate => "WRITE-RATE",
        Limit::ScriptShare => "SCRIPT-SHARE",
    }
}

/// Also reads what `rivermark limits` and `rivermark usage` print, such as `5mb/s`, `1,000` and `10 %`.
fn value(limit: Limit, text: Bytes) -> Result<u64, ReplyError> {
    let option = option(limit);
    let without = |unit: &[u8]| text.slice_ref(text.strip_suffix(unit).unwrap_or(&text).trim_ascii());
    match limit {
        Limit::Memory | Limit::Disk => policy::bytes(option, text),
        Limit::WriteRate => policy::bytes(option, without(b"/s")),
        Limit::Connections | Limit::Subscriptions => {
            policy::number(option, &ungrouped(&text), 0..=u32::MAX.into())
        }
        Limit::ScriptShare => policy::number(option, &without(b"%"), 0..=100),
    }
}

/// Removes the commas of a number such as `12,000`. Any other comma stays, and makes the number invalid.
fn ungrouped(text: &[u8]) -> Vec<u8> {
    let groups = Vec::from_iter(text.split(|byte| *byte == b','));
    let is_grouped = (1..=3).contains(&groups[0].len()) && groups[1..].iter().all(|group| group.len() == 3);
    if is_grouped { groups.concat() } else { text.to_vec() }
}

fn invalid(reason: &'static str) -> ReplyError {
    ReplyError::OptionInvalid("XLIMIT SET".into(), reason.into())
}
