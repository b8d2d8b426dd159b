//! Commands for the node with few arguments: INFO, TIME, WAIT, WAITAOF, ROLE, LASTSAVE, SLOWLOG, LOLWUT, and
//! the commands that change replication in Redis and are always rejected here.

use bytes::Bytes;

use crate::commands::args::Arguments;
use crate::commands::block;
use crate::commands::parsed::{NodeCommand, Parsed, WaitReplicas};
use crate::reply_error::ReplyError;

/// How many entries SLOWLOG GET returns if no count is given.
const SLOW_LOG_COUNT_DEFAULT: u64 = 10;

/// `INFO [section ...]`
pub(crate) fn info(mut arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    let mut sections = Vec::new();
    while let Some(section) = arguments.take() {
        sections.push(String::from_utf8_lossy(section).to_ascii_lowercase());
    }
    Ok(Parsed::Node(NodeCommand::Info(sections)))
}

pub(crate) fn time(_: Arguments<'_>) -> Result<Parsed, ReplyError> {
    Ok(Parsed::Node(NodeCommand::Time))
}

/// `WAIT replicas timeout`
pub(crate) fn wait(mut arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    // As in Redis, a negative number counts as zero.
    let replicas = u64::try_from(arguments.integer()?).unwrap_or(0);
    let block = block::timeout(&mut arguments)?;
    Ok(Parsed::Node(NodeCommand::Wait(WaitReplicas { replicas, block })))
}

/// `WAITAOF local replicas timeout`
pub(crate) fn wait_durable(mut arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    let out_of_range = || ReplyError::OutOfRange(Bytes::from_static(b"0"), Bytes::from_static(b"1"));
    if !(0..=1).contains(&arguments.integer()?) {
        return Err(out_of_range());
    }
    let replicas = u64::try_from(arguments.integer()?).map_err(|_| ReplyError::NotPositive)?;
    let block = block::timeout(&mut arguments)?;
    Ok(Parsed::Node(NodeCommand::WaitDurable(WaitReplicas { replicas, block })))
}

pub(crate) fn role(_: Arguments<'_>) -> Result<Parsed, ReplyError> {
    Ok(Parsed::Node(NodeCommand::Role))
}

pub(crate) fn last_save(_: Arguments<'_>) -> Result<Parsed, ReplyError> {
    Ok(Parsed::Node(NodeCommand::LastSave))
}

/// `SLOWLOG GET [count]`
pub(crate) fn slow_log_get(mut arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    if arguments.left() > 1 {
        return Err(arguments.subcommand_syntax());
    }
    let count = match arguments.left() {
        0 => Some(SLOW_LOG_COUNT_DEFAULT),
        _ => match arguments.integer_or(ReplyError::SlowLogCount)? {
            -1 => None,
            count => Some(u64::try_from(count).map_err(|_| ReplyError::SlowLogCount)?),
        },
    };
    Ok(Parsed::Node(NodeCommand::SlowLogGet(count)))
}

pub(crate) fn slow_log_length(_: Arguments<'_>) -> Result<Parsed, ReplyError> {
    Ok(Parsed::Node(NodeCommand::SlowLogLength))
}

pub(crate) fn slow_log_reset(_: Arguments<'_>) -> Result<Parsed, ReplyError> {
    Ok(Parsed::Node(NodeCommand::SlowLogReset))
}

pub(crate) fn slow_log_help(arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    crate::commands::help::reply(
        &arguments,
        &[
            "GET [<count>]",
            "    Return the latest entries of the slow log: id, time, microseconds, arguments,",
            "    client address, client name (default: 10 entries, -1 is all).",
            "LEN",
            "    Return how many entries the slow log has.",
            "RESET",
            "    Empty the slow log.",
        ],
    )
}

/// `LOLWUT [VERSION version ...]`. In Redis the arguments change the picture; here there is none.
pub(crate) fn lolwut(_: Arguments<'_>) -> Result<Parsed, ReplyError> {
    Ok(Parsed::Node(NodeCommand::Lolwut))
}

/// `REPLICAOF|SLAVEOF host port`. Replication is configured per shard, so this is rejected.
pub(crate) fn replica_of(_: Arguments<'_>) -> Result<Parsed, ReplyError> {
    Err(ReplyError::ReplicaOfRefused)
}

/// `FAILOVER [...]`
pub(crate) fn failover(_: Arguments<'_>) -> Result<Parsed, ReplyError> {
    Err(ReplyError::FailoverRefused)
}
