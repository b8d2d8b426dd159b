//! The state that a connection keeps between commands. Only the connection's task accesses it.

use std::sync::Arc;

use rivermark_protocol::commands::CommandSpec;
use rivermark_protocol::commands::parsed::ConnectionCommand;
use rivermark_protocol::{Parsed, Protocol, ReplyError, Request};
use rivermark_types::limits::TRANSACTION_BYTES_MAX;
use rivermark_types::{DatabaseIndex, StreamKey};

use crate::clients::access::{Context, MeterShare, Principal, Principals, UsersKnown};
use crate::clients::consumers::Consumers;
use crate::clients::monitors::MonitorHandle;
use crate::clients::pubsub::Subscriptions;
use crate::clients::sentinel::EventCursor;
use crate::process::pop_drain::DeliveredJob;

#[derive(Debug)]
pub struct ConnectionState {
    /// RESP2 until HELLO 3.
    pub protocol: Protocol,
    pub database: DatabaseIndex,
    /// The user that the connection acts for: `default` until it logs in.
    pub account: Arc<Principal>,
    /// Whether the client logged in, or connected while no login was needed.
    pub authenticated: bool,
    /// Set from the login or the first command on.
    pub share: Option<MeterShare>,
    /// The topology epoch at which `account` was last refreshed.
    accounts_epoch: u64,
    /// Set between MULTI and EXEC.
    pub transaction: Option<Queue>,
    /// The keys under WATCH, and their versions at that time.
    pub watches: Vec<(StreamKey, u64)>,
    /// Set while the connection is a MONITOR.
    pub monitor: Option<MonitorHandle>,
    /// Set while the connection has subscriptions.
    pub subscriber: Option<Box<Subscriber>>,
    /// Set once the connection has read for a group.
    pub consumers: Option<Box<Consumers>>,
    /// Set from a blocking pop that has taken an element until the client sends more.
    pub delivered_job: Option<DeliveredJob>,
    /// Whether the last command was a CLIENT CACHING YES, which is always refused.
    pub asked_to_cache: bool,
    /// CLIENT REPLY.
    pub replies: Replies,
    /// Set when the connection must end after this command.
    pub quit: bool,
}

#[derive(Debug)]
pub struct Subscriber {
    pub subscriptions: Subscriptions,
    pub events: EventCursor,
}

#[derive(Debug, Default)]
pub struct Queue {
    pub commands: Vec<(&'static CommandSpec, Request)>,
    /// The size of their arguments.
    argument_bytes: usize,
    /// About how much memory they take.
    pub memory_bytes: usize,
    /// Set when a command could not be queued. EXEC then answers EXECABORT.
    pub poisoned: bool,
    /// The database of the last SELECT among the commands.
    selected: Option<DatabaseIndex>,
}

impl Queue {
    /// # Errors
    /// The commands are larger than [`TRANSACTION_BYTES_MAX`]. The queue then keeps none of them.
    pub fn add(&mut self, spec: &'static CommandSpec, request: Request) -> Result<(), ReplyError> {
        let argument_bytes = request.iter().map(<[u8]>::len).sum::<usize>();
        self.argument_bytes += argument_bytes;
        self.memory_bytes += argument_bytes + request.len() * size_of::<Request>();
        if self.argument_bytes > TRANSACTION_BYTES_MAX {
            self.poisoned = true;
            self.commands = Vec::new();
            return Err(ReplyError::TransactionTooLarge);
        }
        if spec.name == "select"
            && let Ok(Parsed::Connection(ConnectionCommand::Select(database))) =
                spec.parse(&request, DatabaseIndex::default())
        {
            self.selected = Some(database);
        }
        self.commands.push((spec, request));
        Ok(())
    }
}

/// The state of CLIENT REPLY.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Replies {
    On,
    Off,
    /// Only the reply to the next command is left out.
    SkipNext,
}

impl ConnectionState {
    /// The database in which the next command will run, after those that are queued.
    pub fn next_database(&self) -> DatabaseIndex {
        self.transaction.as_ref().and_then(|queue| queue.selected).unwrap_or(self.database)
    }

    pub fn new(accounts: &Principals, users: UsersKnown) -> Self {
        let account = Arc::clone(accounts.default_user());
        Self {
            protocol: Protocol::Resp2,
            database: DatabaseIndex::default(),
            authenticated: users == UsersKnown::Yes && account.is_open(),
            account,
            share: None,
            accounts_epoch: accounts.epoch(),
            transaction: None,
            watches: Vec::new(),
            monitor: None,
            subscriber: None,
            consumers: None,
            delivered_job: None,
            asked_to_cache: false,
            replies: Replies::On,
            quit: false,
        }
    }

    /// RESET: restores the state of a new connection.
    pub fn reset(&mut self, accounts: &Principals, users: UsersKnown) {
        *self = Self { consumers: self.consumers.take(), ..Self::new(accounts, users) };
    }

    /// Whether the connection may run commands: after a login, or while `default` needs none.
    pub fn may_run_commands(&self) -> bool {
        self.authenticated || self.account.is_open()
    }

    /// Counts the connection as one of this user's.
    ///
    /// # Errors
    /// The user has too many. The connection then ends, so that a program that leaks them cannot fill `maxclients`.
    pub fn take_share(&mut self, account: &Principal) -> Result<(), ReplyError> {
        if !self.share.as_ref().is_some_and(|share| share.is_of(account)) {
            self.share = Some(MeterShare::take(account).inspect_err(|_| self.quit = true)?);
        }
        Ok(())
    }

    /// Brings the meter of its user up to date.
    pub fn publish_usage(&mut self) {
        if let Some(share) = &mut self.share {
            share.publish(self.subscriber.as_ref().map_or(0, |subscriber| subscriber.subscriptions.len()));
        }
    }

    /// Whether a limit of its user holds its next request back.
    pub fn is_delayed(&self) -> bool {
        self.share.as_ref().is_some_and(MeterShare::is_delayed)
    }

    /// In RESP2, a subscriber cannot distinguish replies from messages, so it may only manage its subscriptions.
    pub fn is_resp2_subscriber(&self) -> bool {
        self.subscriber.is_some() && self.protocol == Protocol::Resp2
    }

    /// The connection's context in ACL LOG.
    pub fn context(&self) -> Context {
        if self.transaction.is_some() { Context::Multi } else { Context::TopLevel }
    }

    /// Whether the users may have changed since the account was last refreshed.
    pub fn is_behind(&self, accounts_epoch: u64) -> bool {
        self.accounts_epoch < accounts_epoch
    }

    /// Refreshes the account. If the user was deleted, the connection reverts to an unauthenticated `default` and
    /// closes.
    pub fn refresh_account(&mut self, accounts: &Principals) {
        self.accounts_epoch = accounts.epoch();
        match accounts.current(&self.account) {
            Some(account) => self.account = Arc::clone(account),
            None => {
                self.account = Arc::clone(accounts.default_user());
                self.authenticated = false;
                self.share = None;
                self.quit = true;
            }
        }
    }

    /// Whether the reply to the command being dispatched is suppressed. Consumes CLIENT REPLY SKIP.
    pub fn take_muted(&mut self) -> bool {
        match self.replies {
            Replies::On => false,
            Replies::Off => true,
            Replies::SkipNext => {
                self.replies = Replies::On;
                true
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use rivermark_cluster::{User, Users};
    use rivermark_protocol::commands::table;

    use super::*;

    fn accounts(default: &User) -> Principals {
        Principals::compile(&Users::default(), default, None)
    }

    #[test]
    fn a_client_that_connected_before_users_were_known_is_admitted_only_while_no_login_is_required() {
        let open = User::initial_default();
        let closed = User::default();
        for (users, stays) in [(UsersKnown::Yes, true), (UsersKnown::No, false)] {
            let mut state = ConnectionState::new(&accounts(&open), users);
            assert!(state.may_run_commands());
            state.refresh_account(&accounts(&closed));
            assert_eq!((state.may_run_commands(), state.quit), (stays, false), "{users:?}");
        }
        assert!(!ConnectionState::new(&accounts(&closed), UsersKnown::Yes).may_run_commands());
    }

    #[test]
    fn a_transaction_is_as_large_as_its_arguments() {
        let xadd = table::find(b"xadd").expect("a command");
        let ping = table::find(b"ping").expect("a command");
        let small = Request::from_arguments(["XADD", "k", "*", "f", "v"]);
        let left = TRANSACTION_BYTES_MAX - 50_000 * "XADDk*fv".len() - "PING".len();
        for (bytes, expected) in [(left, Ok(())), (left + 1, Err(ReplyError::TransactionTooLarge))] {
            let mut queue = Queue::default();
            for _ in 0..50_000 {
                queue.add(xadd, small.clone()).expect("there is room");
            }
            let last = Request::from_arguments([&b"PING"[..], &vec![b'x'; bytes]]);
            assert_eq!(queue.add(ping, last), expected);
            assert_eq!((queue.poisoned, queue.commands.is_empty()), (expected.is_err(), expected.is_err()));
        }
    }
}
