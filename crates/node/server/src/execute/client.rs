//! CLIENT and its subcommands.

use std::time::Duration;

use bytes::Bytes;
use rivermark_protocol::commands::parsed::{
    ClientAttribute, ClientCommand, ClientFilter, OptInTracking, Switch,
};
use rivermark_protocol::{Frame, ReplyError};

use crate::clients::access::Access;
use crate::clients::{Client, ClientInfo, Clients};

pub fn execute(
    access: &Access,
    clients: &Clients,
    client: &Client,
    command: ClientCommand,
) -> Result<Frame, ReplyError> {
    Ok(match command {
        ClientCommand::Id => Frame::Integer(client.id.get().cast_signed()),
        ClientCommand::Info => Frame::Verbatim(Bytes::from(client.line() + "\n")),
        ClientCommand::List(filter) => Frame::Verbatim(list(clients, &filter)),
        ClientCommand::Kill(filter) => {
            if let Some(user) = &filter.user {
                access.accounts().get(user).ok_or_else(|| ReplyError::NoSuchUser(user.clone()))?;
            }
            Frame::Integer(clients.kill(&filter, client.id))
        }
        ClientCommand::KillAddress(address) if clients.kill_address(&address) => Frame::OK,
        ClientCommand::KillAddress(_) => return Err(ReplyError::NoSuchClient),
        ClientCommand::SetName(name) => {
            set_name(client, &name)?;
            Frame::OK
        }
        ClientCommand::GetName => match client.info().name {
            name if name.is_empty() => Frame::Null,
            name => Frame::Bulk(name),
        },
        ClientCommand::SetInfo(attribute, value) => {
            set_attribute(client, attribute, &value);
            Frame::OK
        }
        // This server evicts nothing and keeps no access times, so only CLIENT LIST shows the setting.
        ClientCommand::NoEvict(switch) => {
            client.update_info(|info| info.no_evict = switch == Switch::On);
            Frame::OK
        }
        ClientCommand::NoTouch(switch) => {
            client.update_info(|info| info.no_touch = switch == Switch::On);
            Frame::OK
        }
        // The connection has already updated its state.
        ClientCommand::Reply(_) => Frame::OK,
        ClientCommand::Pause(pause) => {
            clients.pauses.pause(Duration::from_millis(pause.timeout_ms), pause.scope);
            Frame::OK
        }
        ClientCommand::Unpause => {
            clients.pauses.end();
            Frame::OK
        }
        ClientCommand::Unblock(id, reason) => {
            let unblocked = clients.get(id).is_some_and(|client| client.unblock(reason));
            Frame::Integer(i64::from(unblocked))
        }
        ClientCommand::Tracking(tracking) => {
            client.update_info(|info| info.tracking = tracking);
            Frame::OK
        }
        ClientCommand::TrackingInfo => tracking_info(&client.info()),
        ClientCommand::TrackingRedirect => Frame::Integer(client.info().tracking_redirect()),
        ClientCommand::Caching(answer) => return Err(caching_error(client.info().tracking, answer)),
    })
}

fn tracking_info(info: &ClientInfo) -> Frame {
    let flags: &[&str] = match info.tracking {
        None => &["off"],
        Some(OptInTracking { no_loop: false }) => &["on", "optin"],
        Some(OptInTracking { no_loop: true }) => &["on", "optin", "noloop"],
    };
    Frame::fields([
        ("flags", Frame::Set(flags.iter().map(|flag| Frame::literal(flag)).collect())),
        ("redirect", Frame::Integer(info.tracking_redirect())),
        ("prefixes", Frame::Array(Vec::new())),
    ])
}

fn caching_error(tracking: Option<OptInTracking>, answer: Option<Switch>) -> ReplyError {
    match (tracking, answer) {
        (None, _) => ReplyError::CachingWithoutTracking,
        (_, Some(Switch::On)) => ReplyError::TrackingUnsupported,
        (_, Some(Switch::Off)) => ReplyError::CachingNoWithOptIn,
        (_, None) => ReplyError::Syntax,
    }
}

/// CLIENT SETNAME, and the SETNAME option of HELLO.
///
/// # Errors
/// The name has characters that would break the lines of CLIENT LIST.
pub fn set_name(client: &Client, name: &Bytes) -> Result<(), ReplyError> {
    if !name.iter().all(|byte| (b'!'..=b'~').contains(byte)) {
        return Err(ReplyError::InvalidClientName);
    }
    client.update_info(|info| info.name = Bytes::copy_from_slice(name));
    Ok(())
}

fn set_attribute(client: &Client, attribute: ClientAttribute, value: &Bytes) {
    let value = Bytes::copy_from_slice(value);
    client.update_info(|info| match attribute {
        ClientAttribute::LibraryName => info.library_name = value,
        ClientAttribute::LibraryVersion => info.library_version = value,
    });
}

fn list(clients: &Clients, filter: &ClientFilter) -> Bytes {
    let mut text = String::new();
    for client in clients.all() {
        if filter.kind.is_none_or(|kind| kind == client.kind())
            && (filter.ids.is_empty() || filter.ids.contains(&client.id))
        {
            text.push_str(&client.line());
            text.push('\n');
        }
    }
    Bytes::from(text)
}
