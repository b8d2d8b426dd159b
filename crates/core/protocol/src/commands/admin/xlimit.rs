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

fn value(limit: Limit, text: Bytes) -> Result<u64, ReplyError> {
    let option = option(limit);
    match limit {
        Limit::Memory | Limit::Disk | Limit::WriteRate => policy::bytes(option, text),
        Limit::Connections | Limit::Subscriptions => policy::number(option, &text, 0..=u32::MAX.into()),
        Limit::ScriptShare => policy::number(option, text.strip_suffix(b"%").unwrap_or(&text), 0..=100),
    }
}

fn invalid(reason: &'static str) -> ReplyError {
    ReplyError::OptionInvalid("XLIMIT SET".into(), reason.into())
}
