//! Commands about the connection itself. They take effect when they are dispatched, before anything that was
//! sent after them.

use std::sync::Arc;

use bytes::Bytes;
use rivermark_cluster::{DEFAULT_USER, Topology};
use rivermark_protocol::commands::CommandSpec;
use rivermark_protocol::commands::parsed::{
    ClientCommand, ConnectionCommand, Credentials, Hello, ReplyMode, Switch,
};
use rivermark_protocol::{Frame, Protocol, ReplyError};

use crate::clients::access::{Access, Principal};
use crate::clients::connection_state::{ConnectionState, Replies};
use crate::clients::{Client, Clients};
use crate::execute::client as client_command;

/// Runs any of these commands except MONITOR, subscriptions and those that begin or end a transaction.
pub fn execute_immediately(
    access: &Access,
    clients: &Clients,
    state: &mut ConnectionState,
    client: &Client,
    command: ConnectionCommand,
) -> Result<Frame, ReplyError> {
    let frame = match command {
        ConnectionCommand::Hello(hello) => self::hello(access, clients, state, client, hello)?,
        ConnectionCommand::Auth(credentials) => {
            authenticate(access, state, client, &credentials)?;
            Frame::OK
        }
        ConnectionCommand::WhoAmI => Frame::Bulk(state.account.name().clone()),
        ConnectionCommand::Select(database) => {
            state.database = database;
            client.update_info(|info| info.database = database.get());
            Frame::OK
        }
        ConnectionCommand::Quit => {
            state.quit = true;
            Frame::OK
        }
        ConnectionCommand::Reset => {
            let (topology, users) = access.topology_and_users();
            state.reset(&access.accounts_of(&topology), users);
            let account = Arc::clone(&state.account);
            client.update_info(|info| {
                info.account = account;
                info.database = 0;
                info.no_evict = false;
                info.no_touch = false;
                info.tracking = None;
                info.protocol = Protocol::Resp2;
                info.name = Bytes::new();
            });
            Frame::Simple("RESET".into())
        }
        ConnectionCommand::Client(ClientCommand::Reply(mode)) => {
            state.replies = match mode {
                ReplyMode::On => Replies::On,
                ReplyMode::Off => Replies::Off,
                ReplyMode::Skip => Replies::SkipNext,
            };
            Frame::OK
        }
        ConnectionCommand::Client(command) => {
            state.asked_to_cache = command == ClientCommand::Caching(Some(Switch::On));
            client_command::execute(access, clients, client, command)?
        }
        ConnectionCommand::Unwatch => {
            state.watches.clear();
            Frame::OK
        }
        // Every node answers for every key, so there is nothing to switch.
        ConnectionCommand::ReadOnly | ConnectionCommand::ReadWrite | ConnectionCommand::Asking => Frame::OK,
        ConnectionCommand::Multi => return Err(ReplyError::MultiNested),
        ConnectionCommand::Watch(_) => return Err(ReplyError::WatchInsideMulti),
        ConnectionCommand::Monitor => return Err(ReplyError::MonitorInTransaction),
        ConnectionCommand::Exec
        | ConnectionCommand::Discard
        | ConnectionCommand::Subscribe(..)
        | ConnectionCommand::Unsubscribe(..) => return Err(ReplyError::NotAllowedInMulti),
    };
    Ok(frame)
}

/// Whether a command gets no reply. CLIENT REPLY is only answered when it turns replies on, whatever was set before.
pub fn is_muted(muted_before: bool, state: &ConnectionState, spec: Option<&CommandSpec>) -> bool {
    match spec {
        Some(spec) if spec.name == "client|reply" => state.replies != Replies::On,
        _ => muted_before,
    }
}

pub fn new_state(access: &Access) -> ConnectionState {
    let (topology, users) = access.topology_and_users();
    ConnectionState::new(&access.accounts_of(&topology), users)
}

/// Refreshes the connection's account if the topology has newer users. Must precede any permission check.
pub fn refresh_account(access: &Access, state: &mut ConnectionState, client: &Client, topology: &Topology) {
    if state.is_behind(topology.epoch()) {
        state.refresh_account(&access.accounts_of(topology));
        publish_account(client, &state.account);
    }
}

fn publish_account(client: &Client, account: &Arc<Principal>) {
    client.update_info(|info| info.account = Arc::clone(account));
}

/// Authenticates the connection. Fails on a node that has not caught up with its cluster, because it does not know the
/// users.
fn authenticate(
    access: &Access,
    state: &mut ConnectionState,
    client: &Client,
    credentials: &Credentials,
) -> Result<(), ReplyError> {
    let (topology, users) = access.topology_and_users();
    users.check()?;
    let accounts = access.accounts_of(&topology);
    if credentials.user.is_none() && accounts.default_user().is_nopass() {
        return Err(ReplyError::NoPasswordSet);
    }
    let name = credentials.user.clone().unwrap_or(Bytes::from_static(DEFAULT_USER));
    let Some(account) = accounts.get(&name).filter(|account| account.accepts(&credentials.password)) else {
        access.record_failed_login(client, &name, &credentials.command, state.context());
        return Err(ReplyError::WrongPassword);
    };
    if let Err(full) = state.take_share(account) {
        // The refusal is recorded for the client's user.
        publish_account(client, account);
        return Err(full);
    }
    state.account = Arc::clone(account);
    state.authenticated = true;
    publish_account(client, account);
    Ok(())
}

fn hello(
    access: &Access,
    clients: &Clients,
    state: &mut ConnectionState,
    client: &Client,
    hello: Hello,
) -> Result<Frame, ReplyError> {
    if let Some(credentials) = &hello.credentials {
        authenticate(access, state, client, credentials)?;
    }
    if !state.may_run_commands() && !access.is_open_to_all("hello") {
        access.topology_and_users().1.check()?;
        return Err(ReplyError::HelloUnauthenticated);
    }
    if let Some(name) = hello.name {
        client_command::set_name(client, &name)?;
    }
    if let Some(protocol) = hello.protocol {
        state.protocol = protocol;
        client.update_info(|info| info.protocol = protocol);
    }
    let proto = match state.protocol {
        Protocol::Resp2 => 2,
        Protocol::Resp3 => 3,
    };
    Ok(Frame::fields([
        ("server", Frame::literal("redis")),
        ("version", Frame::literal(client.redis_version.number())),
        ("proto", Frame::Integer(proto)),
        ("id", Frame::Integer(client.id.get().cast_signed())),
        ("mode", Frame::literal(clients.redis_mode.name())),
        ("role", Frame::literal("master")),
        ("modules", Frame::Array(Vec::new())),
    ]))
}

#[cfg(test)]
mod tests {
    use rivermark_cluster::{User, Users};
    use rivermark_protocol::commands::table;

    use super::*;
    use crate::clients::access::{Principals, UsersKnown};

    #[test]
    fn client_reply_decides_which_replies_are_sent() {
        let accounts = Principals::compile(&Users::default(), &User::initial_default(), None);
        let mut state = ConnectionState::new(&accounts, UsersKnown::Yes);
        let reply = table::find_full(b"client|reply");
        let ping = table::find_full(b"ping");
        assert!(reply.is_some() && ping.is_some());
        for (step, (set, is_sent)) in [
            (None, true),
            (Some(Replies::Off), false),
            (None, false),
            (None, false),
            (Some(Replies::On), true),
            (None, true),
            (Some(Replies::SkipNext), false),
            (None, false),
            (None, true),
        ]
        .into_iter()
        .enumerate()
        {
            let muted = state.take_muted();
            state.replies = set.unwrap_or(state.replies);
            let spec = if set.is_some() { reply } else { ping };
            assert_eq!(is_muted(muted, &state, spec), !is_sent, "step {step}");
        }
    }
}
