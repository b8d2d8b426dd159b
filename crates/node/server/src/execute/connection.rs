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

use crate::clients::access::{Access, Account};
use crate::clients::connection_state::{Replies, Session};
use crate::clients::{Client, Clients};
use crate::execute::client as client_command;

/// Runs any of these commands except MONITOR, subscriptions and those that begin or end a transaction.
pub fn immediate(
    access: &Access,
    clients: &Clients,
    session: &mut Session,
    client: &Client,
    command: ConnectionCommand,
) -> Result<Frame, ReplyError> {
    let frame = match command {
        ConnectionCommand::Hello(hello) => self::hello(access, session, client, hello)?,
        ConnectionCommand::Auth(credentials) => {
            authenticate(access, session, client, &credentials)?;
            Frame::OK
        }
        ConnectionCommand::WhoAmI => Frame::Bulk(session.account.name().clone()),
        ConnectionCommand::Select(database) => {
            session.database = database;
            client.show(|shown| shown.database = database.get());
            Frame::OK
        }
        ConnectionCommand::Quit => {
            session.quit = true;
            Frame::OK
        }
        ConnectionCommand::Reset => {
            let (topology, users) = access.judged_by();
            session.reset(&access.accounts_of(&topology), users);
            let account = Arc::clone(&session.account);
            client.show(|shown| {
                shown.account = account;
                shown.database = 0;
                (shown.no_evict, shown.no_touch) = (false, false);
                (shown.tracking, shown.subscriptions) = Default::default();
                shown.protocol = Protocol::Resp2;
                shown.name = Bytes::new();
            });
            Frame::Simple("RESET".into())
        }
        ConnectionCommand::Client(ClientCommand::Reply(mode)) => {
            session.replies = match mode {
                ReplyMode::On => Replies::On,
                ReplyMode::Off => Replies::Off,
                ReplyMode::Skip => Replies::SkipNext,
            };
            Frame::OK
        }
        ConnectionCommand::Client(command) => {
            session.asked_to_cache = command == ClientCommand::Caching(Some(Switch::On));
            client_command::execute(access, clients, client, command)?
        }
        ConnectionCommand::Unwatch => {
            session.watches.clear();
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

/// CLIENT REPLY is only answered when it turns replies on, whatever was set before.
pub fn is_muted(muted_before: bool, session: &Session, spec: Option<&CommandSpec>) -> bool {
    match spec {
        Some(spec) if spec.name == "client|reply" => session.replies != Replies::On,
        _ => muted_before,
    }
}

pub fn new_session(access: &Access) -> Session {
    let (topology, users) = access.judged_by();
    Session::new(&access.accounts_of(&topology), users)
}

/// Updates the session's user if the topology has newer users. Must come before any check of rights.
pub fn follow_users(access: &Access, session: &mut Session, client: &Client, topology: &Topology) {
    if session.is_behind(topology.epoch()) {
        session.follow(&access.accounts_of(topology));
        show_account(client, &session.account);
    }
}

fn show_account(client: &Client, account: &Arc<Account>) {
    client.show(|shown| shown.account = Arc::clone(account));
}

/// Logs in. A node that has not caught up with its cluster does not know its users, and refuses.
fn authenticate(
    access: &Access,
    session: &mut Session,
    client: &Client,
    credentials: &Credentials,
) -> Result<(), ReplyError> {
    let (topology, users) = access.judged_by();
    users.check()?;
    let accounts = access.accounts_of(&topology);
    if credentials.user.is_none() && accounts.default_user().asks_no_password() {
        return Err(ReplyError::NoPasswordSet);
    }
    let name = credentials.user.clone().unwrap_or(Bytes::from_static(DEFAULT_USER));
    let Some(account) = accounts.get(&name).filter(|account| account.accepts(&credentials.password)) else {
        access.note_failed_login(client, &name, &credentials.command, session.context());
        return Err(ReplyError::WrongPassword);
    };
    session.account = Arc::clone(account);
    session.authenticated = true;
    show_account(client, account);
    Ok(())
}

fn hello(access: &Access, session: &mut Session, client: &Client, hello: Hello) -> Result<Frame, ReplyError> {
    if let Some(credentials) = &hello.credentials {
        authenticate(access, session, client, credentials)?;
    }
    if !session.is_let_in() && !access.is_open_to_all("hello") {
        access.judged_by().1.check()?;
        return Err(ReplyError::HelloUnauthenticated);
    }
    if let Some(name) = hello.name {
        client_command::set_name(client, &name)?;
    }
    if let Some(protocol) = hello.protocol {
        session.protocol = protocol;
        client.show(|shown| shown.protocol = protocol);
    }
    let proto = match session.protocol {
        Protocol::Resp2 => 2,
        Protocol::Resp3 => 3,
    };
    Ok(Frame::fields([
        ("server", Frame::literal("redis")),
        ("version", Frame::literal(client.redis_version.number())),
        ("proto", Frame::Integer(proto)),
        ("id", Frame::Integer(client.id.get().cast_signed())),
        ("mode", Frame::literal("cluster")),
        ("role", Frame::literal("master")),
        ("modules", Frame::Array(Vec::new())),
    ]))
}

#[cfg(test)]
mod tests {
    use rivermark_cluster::{User, Users};
    use rivermark_protocol::commands::table;

    use super::*;
    use crate::clients::access::{Accounts, UsersKnown};

    #[test]
    fn client_reply_decides_which_replies_are_sent() {
        let accounts = Accounts::compile(&Users::default(), &User::initial_default(), None);
        let mut session = Session::new(&accounts, UsersKnown::Yes);
        let (reply, ping) = (table::find_full(b"client|reply"), table::find_full(b"ping"));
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
            let muted = session.take_muted();
            session.replies = set.unwrap_or(session.replies);
            let spec = if set.is_some() { reply } else { ping };
            assert_eq!(is_muted(muted, &session, spec), !is_sent, "step {step}");
        }
    }
}
