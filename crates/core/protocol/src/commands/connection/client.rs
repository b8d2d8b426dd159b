//! `CLIENT ...`, except KILL, which has its own file.

use bytes::Bytes;
use rivermark_types::ConnectionId;
use rivermark_types::parse_integer;

use crate::commands::args::{Arguments, clipped};
use crate::commands::block;
use crate::commands::parsed::{
    Block, ClientAttribute, ClientCommand, ClientFilter, ClientKind, ClientsCommand, ConnectionCommand,
    OptInTracking, Parsed, Pause, PauseScope, ReplyMode, Switch, UnblockReason,
};
use crate::reply_error::ReplyError;

fn client(command: ClientCommand) -> Result<Parsed, ReplyError> {
    Ok(Parsed::Connection(ConnectionCommand::Client(command)))
}

pub(crate) fn id(_: Arguments<'_>) -> Result<Parsed, ReplyError> {
    client(ClientCommand::Id)
}

pub(crate) fn info(_: Arguments<'_>) -> Result<Parsed, ReplyError> {
    client(ClientCommand::Info)
}

/// `CLIENT LIST [TYPE type | ID id [id ...]]`
pub(crate) fn list(mut arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    let mut filter = ClientFilter::default();
    if arguments.left() == 2 && arguments.option("TYPE", 1) {
        filter.kind = Some(kind(&mut arguments)?);
    } else if arguments.option("ID", 1) {
        while let Some(id) = arguments.take() {
            let id = parse_integer(id).ok_or(ReplyError::InvalidClientId)?;
            // No connection has an id below 1, so zero can stand for all of those.
            filter.ids.push(ConnectionId::new(u64::try_from(id).unwrap_or(0)));
        }
    } else {
        arguments.end()?;
    }
    client(ClientCommand::Clients(ClientsCommand::List(filter)))
}

/// `CLIENT SETNAME name`
pub(crate) fn set_name(mut arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    client(ClientCommand::SetName(client_name(&mut arguments)?))
}

pub(crate) fn get_name(_: Arguments<'_>) -> Result<Parsed, ReplyError> {
    client(ClientCommand::GetName)
}

/// `CLIENT SETINFO LIB-NAME|LIB-VER value`
pub(crate) fn set_info(mut arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    let name = arguments.bytes()?;
    let attribute = if name.eq_ignore_ascii_case(b"LIB-NAME") {
        ClientAttribute::LibraryName
    } else if name.eq_ignore_ascii_case(b"LIB-VER") {
        ClientAttribute::LibraryVersion
    } else {
        return Err(ReplyError::UnknownClientAttribute(clipped(&name)));
    };
    let value = arguments.bytes()?;
    if !is_printable(&value) {
        return Err(ReplyError::InvalidClientAttribute(name));
    }
    client(ClientCommand::SetInfo(attribute, value))
}

/// `CLIENT NO-EVICT ON|OFF`
pub(crate) fn no_evict(mut arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    client(ClientCommand::NoEvict(switch(&mut arguments)?))
}

/// `CLIENT NO-TOUCH ON|OFF`
pub(crate) fn no_touch(mut arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    client(ClientCommand::NoTouch(switch(&mut arguments)?))
}

/// `CLIENT REPLY ON|OFF|SKIP`
pub(crate) fn reply(mut arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    let mode = if arguments.option("ON", 0) {
        ReplyMode::On
    } else if arguments.option("OFF", 0) {
        ReplyMode::Off
    } else if arguments.option("SKIP", 0) {
        ReplyMode::Skip
    } else {
        return Err(ReplyError::Syntax);
    };
    client(ClientCommand::Reply(mode))
}

/// `CLIENT PAUSE timeout [WRITE|ALL]`
pub(crate) fn pause(mut arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    if arguments.left() > 2 {
        return Err(arguments.subcommand_syntax());
    }
    let timeout = block::timeout(&mut arguments)?;
    let scope = match arguments.take() {
        None => PauseScope::All,
        Some(word) if word.eq_ignore_ascii_case(b"ALL") => PauseScope::All,
        Some(word) if word.eq_ignore_ascii_case(b"WRITE") => PauseScope::Writes,
        Some(_) => return Err(ReplyError::PauseMode),
    };
    // Unlike elsewhere, a timeout of zero means no pause.
    let timeout_ms = match timeout {
        Block::Forever => 0,
        Block::Ms(ms) => ms,
    };
    client(ClientCommand::Pause(Pause { timeout_ms, scope }))
}

pub(crate) fn unpause(_: Arguments<'_>) -> Result<Parsed, ReplyError> {
    client(ClientCommand::Unpause)
}

/// `CLIENT UNBLOCK id [TIMEOUT|ERROR]`
pub(crate) fn unblock(mut arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    if arguments.left() > 2 {
        return Err(arguments.subcommand_syntax());
    }
    let id = arguments.text()?;
    let reason = match arguments.take() {
        None => UnblockReason::Timeout,
        Some(word) if word.eq_ignore_ascii_case(b"TIMEOUT") => UnblockReason::Timeout,
        Some(word) if word.eq_ignore_ascii_case(b"ERROR") => UnblockReason::Error,
        Some(_) => return Err(ReplyError::UnblockReason),
    };
    let id = parse_integer(id).ok_or(ReplyError::NotAnInteger)?;
    let id = ConnectionId::new(u64::try_from(id).unwrap_or(0));
    client(ClientCommand::Clients(ClientsCommand::Unblock(id, reason)))
}

/// `CLIENT TRACKING ON|OFF [REDIRECT id] [PREFIX prefix ...] [BCAST] [OPTIN] [OPTOUT] [NOLOOP]`. No key is ever tracked, so
/// ON is refused unless OPTIN leaves that to CLIENT CACHING.
pub(crate) fn tracking(mut arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    let switch = switch(&mut arguments)?;
    let mut opt_in = false;
    let mut no_loop = false;
    let mut needs_invalidation = false;
    while arguments.left() > 0 {
        if arguments.option("OPTIN", 0) {
            opt_in = true;
        } else if arguments.option("NOLOOP", 0) {
            no_loop = true;
        } else if arguments.option("BCAST", 0) || arguments.option("OPTOUT", 0) {
            needs_invalidation = true;
        } else if arguments.option("REDIRECT", 1) || arguments.option("PREFIX", 1) {
            arguments.take();
            needs_invalidation = true;
        } else {
            return Err(ReplyError::Syntax);
        }
    }
    if switch == Switch::On && (needs_invalidation || !opt_in) {
        return Err(ReplyError::TrackingUnsupported);
    }
    client(ClientCommand::Tracking((switch == Switch::On).then_some(OptInTracking { no_loop })))
}

pub(crate) fn tracking_info(_: Arguments<'_>) -> Result<Parsed, ReplyError> {
    client(ClientCommand::TrackingInfo)
}

/// `CLIENT GETREDIR`
pub(crate) fn get_redirection(_: Arguments<'_>) -> Result<Parsed, ReplyError> {
    client(ClientCommand::TrackingRedirect)
}

/// `CLIENT CACHING YES|NO`
pub(crate) fn caching(mut arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    let choice =
        [("YES", Switch::On), ("NO", Switch::Off)].into_iter().find(|(word, _)| arguments.option(word, 0));
    client(ClientCommand::Caching(choice.map(|(_, switch)| switch)))
}

pub(crate) fn help(arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    crate::commands::help::reply(
        &arguments,
        &[
            "GETNAME",
            "    Return this connection's name.",
            "GETREDIR",
            "    Return where invalidation messages go: 0 for this connection, -1 if tracking is off.",
            "ID",
            "    Return this connection's id.",
            "INFO",
            "    Describe this connection.",
            "KILL <ip:port>",
            "    Close the connection from an address.",
            "KILL <option> <value> [<option> <value> [...]]",
            "    Close the connections for which all hold: ID, ADDR, LADDR, TYPE, USER, MAXAGE.",
            "    SKIPME (YES|NO) spares this connection (default: yes).",
            "LIST [TYPE <type> | ID <id> [<id> ...]]",
            "    Describe connections.",
            "NO-EVICT (ON|OFF)",
            "    Spare this connection when memory is short.",
            "NO-TOUCH (ON|OFF)",
            "    Do not count this connection's commands as use of the keys.",
            "PAUSE <timeout> [WRITE|ALL]",
            "    Hold back writes, or all commands, for so many milliseconds.",
            "REPLY (ON|OFF|SKIP)",
            "    Choose whether this connection gets replies.",
            "SETINFO (LIB-NAME|LIB-VER) <value>",
            "    Tell which library the client uses.",
            "SETNAME <name>",
            "    Name this connection.",
            "TRACKING (ON OPTIN [NOLOOP]|OFF)",
            "    Accepted, but no key can be cached: CLIENT CACHING YES is refused.",
            "TRACKINGINFO",
            "    Describe client-side caching of this connection.",
            "UNBLOCK <id> [TIMEOUT|ERROR]",
            "    End the wait of a connection.",
            "UNPAUSE",
            "    End a pause.",
        ],
    )
}

/// Takes a name for a connection. An empty name is allowed and removes the current one.
pub(crate) fn client_name(arguments: &mut Arguments<'_>) -> Result<Bytes, ReplyError> {
    let name = arguments.bytes()?;
    if is_printable(&name) { Ok(name) } else { Err(ReplyError::InvalidClientName) }
}

pub(crate) fn kind(arguments: &mut Arguments<'_>) -> Result<ClientKind, ReplyError> {
    const KINDS: [(&str, ClientKind); 5] = [
        ("normal", ClientKind::Normal),
        ("slave", ClientKind::Replica),
        ("replica", ClientKind::Replica),
        ("pubsub", ClientKind::PubSub),
        ("master", ClientKind::Leader),
    ];
    let name = arguments.bytes()?;
    let known = KINDS.iter().find(|(known, _)| name.eq_ignore_ascii_case(known.as_bytes()));
    known.map(|(_, kind)| *kind).ok_or_else(|| ReplyError::UnknownClientType(clipped(&name)))
}

fn switch(arguments: &mut Arguments<'_>) -> Result<Switch, ReplyError> {
    if arguments.option("ON", 0) {
        Ok(Switch::On)
    } else if arguments.option("OFF", 0) {
        Ok(Switch::Off)
    } else {
        Err(ReplyError::Syntax)
    }
}

fn is_printable(text: &[u8]) -> bool {
    text.iter().all(u8::is_ascii_graphic)
}
