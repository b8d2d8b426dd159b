//! EVAL, FCALL, SCRIPT and FUNCTION.

mod locks;

use bytes::Bytes;
use rivermark_commands::script::Script;
use rivermark_types::limits::SCRIPT_BYTES_MAX;

pub use self::locks::{commands_of_script, is_released_lock, sha1_hex};
use super::args::{Arguments, clipped};
use super::keys::flush_mode;
use super::parsed::{Code, NodeCommand, Parsed, ScriptCommand, ScriptRequest};
use crate::{Frame, ReplyError};

type Parsing<T = Parsed> = Result<T, ReplyError>;

/// # Errors
/// The source is too large.
pub fn script_of(source: Bytes) -> Parsing<Script> {
    if source.len() > SCRIPT_BYTES_MAX {
        Err(ReplyError::ScriptTooLarge)
    } else {
        Ok(Script { hash: sha1_hex(&source), source })
    }
}

/// `EVAL script numkeys [key ...] [argument ...]`. EVALSHA has a hash in place of the script, and FCALL a name.
pub(super) fn evaluate(mut arguments: Arguments<'_>) -> Parsing {
    let is_read_only = arguments.command().ends_with("_ro");
    let (code, count) = match arguments.command().trim_end_matches("_ro") {
        "eval" => (Code::Source(script_of(arguments.bytes()?)?), arguments.integer()?),
        "evalsha" => (Code::Hash(arguments.text()?.to_ascii_lowercase().into()), arguments.integer()?),
        _ => (Code::Function(arguments.bytes()?), arguments.integer_or(ReplyError::KeyCountNotAnInteger)?),
    };
    let count = usize::try_from(count).map_err(|_| ReplyError::KeyCountNegative)?;
    if count > arguments.left() {
        return Err(ReplyError::KeyCountTooLarge);
    }
    if let Code::Source(Script { hash, .. }) | Code::Hash(hash) = &code
        && is_released_lock(hash)
        && !is_read_only
    {
        return locks::parse(hash, count, arguments);
    }
    let keys = arguments.some_keys(count)?;
    Ok(Parsed::Script(Box::new(ScriptRequest { code, keys, arguments: arguments.rest()?, is_read_only })))
}

/// `SCRIPT LOAD script`
pub(super) fn load(mut arguments: Arguments<'_>) -> Parsing {
    let script = script_of(arguments.bytes()?)?;
    if is_released_lock(&script.hash) {
        Ok(Parsed::Reply(Frame::Bulk(script.hash)))
    } else {
        for_node(ScriptCommand::Load(script))
    }
}

/// `SCRIPT EXISTS sha1 [sha1 ...]`
pub(super) fn exists(mut arguments: Arguments<'_>) -> Parsing {
    for_node(ScriptCommand::Exists(
        arguments.rest()?.iter().map(|hash| hash.to_ascii_lowercase().into()).collect(),
    ))
}

/// `SCRIPT FLUSH [ASYNC | SYNC]`
pub(super) fn flush(arguments: Arguments<'_>) -> Parsing {
    flush_mode(arguments).map_err(|_| ReplyError::ScriptFlushMode)?;
    for_node(ScriptCommand::Flush)
}

/// SCRIPT KILL and FUNCTION KILL.
pub(super) fn kill(_: Arguments<'_>) -> Parsing {
    for_node(ScriptCommand::Kill)
}

/// `FUNCTION LOAD [REPLACE] code`
pub(super) fn load_library(mut arguments: Arguments<'_>) -> Parsing {
    let replaces = arguments.option("REPLACE", 1);
    let source = arguments.bytes()?;
    if arguments.left() > 0 {
        return Err(ReplyError::UnknownLoadOption(clipped(&source)));
    }
    for_node(ScriptCommand::LoadLibrary { source, replaces })
}

pub(super) fn delete_library(mut arguments: Arguments<'_>) -> Parsing {
    for_node(ScriptCommand::DeleteLibrary(arguments.bytes()?))
}

/// `FUNCTION FLUSH [ASYNC | SYNC]`
pub(super) fn flush_libraries(arguments: Arguments<'_>) -> Parsing {
    if arguments.left() > 1 {
        return Err(arguments.subcommand_syntax());
    }
    flush_mode(arguments).map_err(|_| ReplyError::FunctionFlushMode)?;
    for_node(ScriptCommand::FlushLibraries)
}

/// `FUNCTION LIST [LIBRARYNAME pattern] [WITHCODE]`
pub(super) fn list_libraries(mut arguments: Arguments<'_>) -> Parsing {
    let mut pattern = None;
    let mut with_code = false;
    while arguments.left() > 0 {
        if !with_code && arguments.option("WITHCODE", 0) {
            with_code = true;
        } else if pattern.is_none() && arguments.option("LIBRARYNAME", 0) {
            pattern = Some(arguments.bytes().map_err(|_| ReplyError::LibraryNameMissing)?);
        } else {
            return Err(ReplyError::UnknownListOption(clipped(&arguments.bytes()?)));
        }
    }
    for_node(ScriptCommand::ListLibraries { pattern, with_code })
}

pub(super) fn dump_libraries(_: Arguments<'_>) -> Parsing {
    for_node(ScriptCommand::DumpLibraries)
}

/// `FUNCTION RESTORE payload [FLUSH | APPEND | REPLACE]`
pub(super) fn restore_libraries(mut arguments: Arguments<'_>) -> Parsing {
    if arguments.left() > 2 {
        return Err(arguments.subcommand_syntax());
    }
    let payload = arguments.bytes()?;
    let flushes = arguments.option("FLUSH", 0);
    let replaces = arguments.option("REPLACE", 0);
    if arguments.left() > 0 && !arguments.option("APPEND", 0) {
        return Err(ReplyError::RestorePolicy);
    }
    for_node(ScriptCommand::RestoreLibraries { payload, flushes, replaces })
}

pub(super) fn statistics(_: Arguments<'_>) -> Parsing {
    for_node(ScriptCommand::Statistics)
}

pub(super) fn help(arguments: Arguments<'_>) -> Parsing {
    super::help::reply(
        &arguments,
        &[
            "EXISTS <sha1> [<sha1> ...]",
            "    Return whether each script is cached.",
            "FLUSH [ASYNC|SYNC]",
            "    Empty the cache of the whole cluster.",
            "KILL",
            "    End the long scripts of all shards. They write nothing.",
            "LOAD <script>",
            "    Cache a script for all nodes, and return its hash.",
        ],
    )
}

pub(super) fn function_help(arguments: Arguments<'_>) -> Parsing {
    super::help::reply(
        &arguments,
        &[
            "DELETE <library>",
            "    Delete a library and its functions.",
            "DUMP",
            "    Return all libraries as one payload.",
            "FLUSH [ASYNC|SYNC]",
            "    Delete all libraries.",
            "KILL",
            "    The same as SCRIPT KILL.",
            "LIST [LIBRARYNAME <pattern>] [WITHCODE]",
            "    Describe the libraries.",
            "LOAD [REPLACE] <code>",
            "    Store a library for all nodes, and return its name.",
            "RESTORE <payload> [FLUSH|APPEND|REPLACE]",
            "    Store the libraries of a payload.",
            "STATS",
            "    Count the libraries and their functions.",
        ],
    )
}

fn for_node(command: ScriptCommand) -> Parsing {
    Ok(Parsed::Node(NodeCommand::Script(command)))
}
