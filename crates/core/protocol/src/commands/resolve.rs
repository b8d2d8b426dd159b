//! Finds a request's row in the command table.

use bytes::Bytes;
use rivermark_types::DatabaseIndex;

use crate::commands::args::{Arguments, clipped};
use crate::commands::parsed::Parsed;
use crate::commands::spec::CommandSpec;
use crate::commands::table;
use crate::reply_error::ReplyError;
use crate::resp::Request;

/// How much of a request the unknown-command error quotes.
const QUOTED_BYTES_MAX: usize = 128;

/// Returns the command or subcommand that a request names.
///
/// # Errors
/// The command or subcommand is unknown, or it does not accept this number of arguments. Inside MULTI, these
/// errors abort the transaction.
pub fn resolve(request: &Request) -> Result<&'static CommandSpec, ReplyError> {
    let name = request.get(0).unwrap_or_default();
    let command = table::find(name).ok_or_else(|| unknown_command(request))?;
    let spec = match request.get(1) {
        Some(word) if !command.subcommands.is_empty() => {
            command.subcommand(word).ok_or_else(|| unknown_subcommand(command, request))?
        }
        _ => command,
    };
    if spec.accepts_arity(request.len()) { Ok(spec) } else { Err(ReplyError::wrong_arity(spec.name)) }
}

/// [`resolve`] and [`CommandSpec::parse`] in one step.
///
/// # Errors
/// The errors of either step.
pub fn parse(request: &Request, database: DatabaseIndex) -> Result<Parsed, ReplyError> {
    resolve(request)?.parse(request, database)
}

/// The grammar of a command that exists only with subcommands. It is never called, because a valid request
/// has at least two words, and [`resolve`] either finds the subcommand or fails.
pub(super) fn container(arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    Err(arguments.wrong_arity())
}

fn unknown_command(request: &Request) -> ReplyError {
    let is_absent = table::is_absent(request.get(0).unwrap_or_default());
    unsupported(request, is_absent.then_some("Rivermark is a stream broker and does not have this command"))
}

/// Redis's unknown-command error, which clients recognise, followed by an optional human-readable note.
pub(super) fn unsupported(request: &Request, note: Option<&str>) -> ReplyError {
    let mut quoted = Vec::new();
    for argument in request.iter().skip(1) {
        if quoted.len() >= QUOTED_BYTES_MAX {
            break;
        }
        quoted.push(b'\'');
        quoted.extend_from_slice(&argument[..argument.len().min(QUOTED_BYTES_MAX - quoted.len() + 1)]);
        quoted.extend_from_slice(b"' ");
    }
    let mut details = Vec::new();
    if !quoted.is_empty() {
        details.extend_from_slice(b", with args beginning with: ");
        details.extend(quoted);
    }
    if let Some(note) = note {
        let space = if details.is_empty() { " " } else { "" };
        details.extend(format!("{space}({note})").bytes());
    }
    ReplyError::UnknownCommand(clipped(&request.bytes(0).unwrap_or_default()), Bytes::from(details))
}

fn unknown_subcommand(command: &CommandSpec, request: &Request) -> ReplyError {
    let name = request.bytes(1).unwrap_or_default();
    ReplyError::UnknownSubcommand(clipped(&name), Bytes::from(command.name.to_ascii_uppercase()))
}
