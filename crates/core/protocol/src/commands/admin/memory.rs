//! `MEMORY ...`

use rivermark_commands::Query;
use rivermark_commands::query::{KeyProperty, Property};

use crate::commands::args::Arguments;
use crate::commands::parsed::{MemoryCommand, NodeCommand, Parsed};
use crate::reply_error::ReplyError;
use crate::resp::Frame;

/// `MEMORY USAGE key [SAMPLES count]`. Nothing is sampled, so the count is only validated.
pub(crate) fn usage(mut arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    let key = arguments.key()?;
    while arguments.left() > 0 {
        if !arguments.option("SAMPLES", 1) || arguments.integer()? < 0 {
            return Err(ReplyError::Syntax);
        }
    }
    let property = Property::MemoryBytes;
    Ok(Parsed::Query(Query::KeyProperty(KeyProperty { key, property })))
}

pub(crate) fn stats(_: Arguments<'_>) -> Result<Parsed, ReplyError> {
    Ok(Parsed::Node(NodeCommand::Memory(MemoryCommand::Stats)))
}

pub(crate) fn doctor(_: Arguments<'_>) -> Result<Parsed, ReplyError> {
    Ok(Parsed::Node(NodeCommand::Memory(MemoryCommand::Doctor)))
}

/// `MEMORY MALLOC-STATS`. The reply is that of Redis without jemalloc.
pub(crate) fn allocator_stats(_: Arguments<'_>) -> Result<Parsed, ReplyError> {
    Ok(Parsed::Reply(Frame::literal("Stats not supported for the current allocator")))
}

/// `MEMORY PURGE`. The allocator returns unused pages by itself and has no operation for this.
pub(crate) fn purge(_: Arguments<'_>) -> Result<Parsed, ReplyError> {
    Err(ReplyError::PurgeUnsupported)
}

pub(crate) fn help(arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    crate::commands::help::reply(
        &arguments,
        &[
            "DOCTOR",
            "    Return what is remarkable about the memory of this node, for people.",
            "MALLOC-STATS",
            "    Return what the allocator tells: nothing.",
            "PURGE",
            "    Refused: the allocator gives unused memory back by itself.",
            "STATS",
            "    Return what the memory of this node is used for.",
            "USAGE <key> [SAMPLES <count>]",
            "    Return about how many bytes the key takes in memory.",
        ],
    )
}
