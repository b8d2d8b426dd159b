//! CLIENT and its subcommands.

use std::time::Duration;

use bytes::Bytes;
use rivermark_config::ClientListScope;
use rivermark_protocol::commands::parsed::{
    ClientAttribute, ClientCommand, ClientsCommand, ConnectionCommand, NodeCommand, OptInTracking, Switch,
};
use rivermark_protocol::{Frame, Parsed, ReplyError};
use rivermark_wire::peer::ClientsResponse;

use crate::clients::access::Access;
use crate::clients::{Client, ClientInfo, Clients, selection};
use crate::node::Node;

pub fn execute(
    access: &Access,
    clients: &Clients,
    client: &Client,
    command: ClientCommand,
) -> Result<Frame, ReplyError> {
    Ok(match command {
        ClientCommand::Id => Frame::Integer(client.id.get().cast_signed()),
        ClientCommand::Info => Frame::Verbatim(Bytes::from(client.line() + "\n")),
        ClientCommand::Clients(command) => {
            check_user(access, &command)?;
            let request = selection::request_for(command.clone(), client.id);
            reply(&command, selection::carry_out(clients, &request))?
        }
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
        ClientCommand::Tracking(tracking) => {
            client.update_info(|info| info.tracking = tracking);
            Frame::OK
        }
        ClientCommand::TrackingInfo => tracking_info(&client.info()),
        ClientCommand::TrackingRedirect => Frame::Integer(client.info().tracking_redirect()),
        ClientCommand::Caching(answer) => return Err(caching_error(client.info().tracking, answer)),
    })
}

/// A command that covers other nodes has to wait for them, which no command about the connection can.
pub fn apply_scope(parsed: Parsed, scope: ClientListScope) -> Parsed {
    match parsed {
        Parsed::Connection(ConnectionCommand::Client(ClientCommand::Clients(command)))
            if scope == ClientListScope::Cluster =>
        {
            Parsed::Node(NodeCommand::Clients(command))
        }
        other => other,
    }
}

/// Runs a command on all nodes and routers. This one comes last, because the command may close the caller's connection.
pub async fn execute_in_cluster(
    node: &Node,
    client: &Client,
    command: ClientsCommand,
) -> Result<Frame, ReplyError> {
    check_user(&node.access, &command)?;
    let request = selection::request_for(command.clone(), client.id);
    // Clients of different routers can have the same loopback address, and this form closes one connection.
    if matches!(command, ClientsCommand::KillAddress(_))
        && selection::carry_out(&node.clients, &request).count > 0
    {
        return Ok(Frame::OK);
    }
    let others = node.pubsub.ask_other_clients(request.clone()).await;
    let mut total = selection::carry_out(&node.clients, &request);
    selection::add(&mut total, others?);
    reply(&command, total)
}

fn check_user(access: &Access, command: &ClientsCommand) -> Result<(), ReplyError> {
    if let ClientsCommand::Kill(filter) = command
        && let Some(user) = &filter.user
        && access.accounts().get(user).is_none()
    {
        return Err(ReplyError::NoSuchUser(user.clone()));
    }
    Ok(())
}

fn reply(
    command: &ClientsCommand,
    ClientsResponse { lines, count }: ClientsResponse,
) -> Result<Frame, ReplyError> {
    match command {
        ClientsCommand::List(_) => Ok(Frame::Verbatim(lines.concat().into())),
        ClientsCommand::KillAddress(_) if count == 0 => Err(ReplyError::NoSuchClient),
        ClientsCommand::KillAddress(_) => Ok(Frame::OK),
        ClientsCommand::Kill(_) | ClientsCommand::Unblock(..) => Ok(Frame::Integer(count.cast_signed())),
    }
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
