//! This node's view of the cluster's users, and the permission checks against it.

use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::RwLock;
use rivermark_acl::{Denial, password};
use rivermark_cluster::users::{Passwords, User};
use rivermark_cluster::{Topology, Users};
use rivermark_commands::limit::Owner;
use rivermark_config::Config;
use rivermark_protocol::Request;
use rivermark_protocol::commands::CommandSpec;
use rivermark_types::limits::ACL_LOG_TEXT_BYTES_MAX;

use super::accounts::{Principal, Principals};
use super::audit::FailedLogins;
use super::denied::log_subject;
use super::log::{AclLog, Attempt, Context, Reason};
use super::users_known::UsersKnown;
use crate::clients::Client;
use crate::cluster::handle::ClusterHandle;
use crate::process::clock::unix_ms;

/// Invariant: the result of [`Self::accounts_of`] is never older than the users of the topology passed to it. So every
/// request that is dispatched after the node learned of a change is checked against that change.
pub struct Access {
    config: Arc<Config>,
    cluster: Arc<ClusterHandle>,
    accounts: RwLock<Arc<Principals>>,
    /// ACL LOG.
    pub log: AclLog,
    failed_logins: FailedLogins,
}

impl Access {
    pub fn new(config: Arc<Config>, cluster: Arc<ClusterHandle>) -> Self {
        let accounts = Principals::compile(&Users::default(), &initial_default(&config), None);
        let accounts = RwLock::new(Arc::new(accounts));
        Self { config, cluster, accounts, log: AclLog::default(), failed_logins: FailedLogins::default() }
    }

    /// The user `default` for as long as the cluster stores no definition of it.
    pub fn initial_default(&self) -> User {
        initial_default(&self.config)
    }

    /// Puts the passwords that the configuration has now into force. Connections that are logged in stay so.
    pub fn adopt_passwords(&self) {
        let mut accounts = self.accounts.write();
        *accounts = Arc::new(accounts.with_initial_default(&self.initial_default()));
    }

    /// The topology to check a request against, and whether its users are recent enough to authenticate against.
    pub fn topology_and_users(&self) -> (Arc<Topology>, UsersKnown) {
        // This must come first: a topology that was read earlier could still be stale.
        let users = if self.cluster.raft.has_caught_up() { UsersKnown::Yes } else { UsersKnown::No };
        (self.cluster.topology(), users)
    }

    /// Whether `sentinel-open` allows unauthenticated clients to run the command with this full name. Clients send some
    /// of these to every server before anything else, and give up if one fails.
    pub fn is_open_to_all(&self, command: &str) -> bool {
        const COMMANDS: [&str; 9] = [
            "client|setinfo",
            "client|setname",
            "client|tracking",
            "hello",
            "ping",
            "psubscribe",
            "punsubscribe",
            "subscribe",
            "unsubscribe",
        ];
        self.config.sentinel_open && (command.starts_with("sentinel|") || COMMANDS.contains(&command))
    }

    /// The current users.
    pub fn accounts(&self) -> Arc<Principals> {
        self.accounts_of(&self.cluster.topology())
    }

    /// The users of a topology, or of a later one.
    pub fn accounts_of(&self, topology: &Topology) -> Arc<Principals> {
        // The users' own version can go back, if the metadata shard has lost changes. The epoch cannot.
        let epoch = topology.epoch();
        let known = Arc::clone(&self.accounts.read());
        if known.epoch() >= epoch {
            return known;
        }
        let mut accounts = self.accounts.write();
        if accounts.epoch() < epoch {
            *accounts = Arc::new(
                Principals::compile(topology.users(), &self.initial_default(), Some(&accounts))
                    .at_epoch(epoch),
            );
            for account in accounts.all() {
                account.meter().set_limits(topology.limits_of(&Owner::User(account.name().clone())));
            }
        }
        Arc::clone(&accounts)
    }

    /// Records a denied request in the ACL log.
    pub fn record_denial(
        &self,
        client: &Client,
        account: &Principal,
        spec: &'static CommandSpec,
        request: &Request,
        denial: Denial,
        context: Context,
    ) {
        let (reason, object) = log_subject(denial, spec, request);
        self.record(
            client,
            Attempt { reason, context, object: truncated(object), username: account.name().clone() },
        );
    }

    /// Records a failed login; `command` is the command name as the client sent it.
    pub fn record_failed_login(&self, client: &Client, username: &Bytes, command: &Bytes, context: Context) {
        self.failed_logins.record(self.accounts().get(username).map(Arc::as_ref), client.peer());
        let object = truncated(command);
        let username = truncated(username);
        self.record(client, Attempt { reason: Reason::Auth, context, object, username });
    }

    /// Records a request that the console denied.
    pub fn record_console_denial(&self, address: SocketAddr, username: &[u8], reason: Reason, object: &[u8]) {
        if reason == Reason::Auth {
            self.failed_logins.record(self.accounts().get(username).map(Arc::as_ref), address);
        }
        let attempt = Attempt {
            reason,
            context: Context::TopLevel,
            object: truncated(object),
            username: truncated(username),
        };
        // Client libraries expect the numbers of CLIENT LIST in this line.
        let client = format!(
            "id=0 addr={address} fd=-1 name=console age=0 idle=0 db=0 sub=0 psub=0 multi=-1 qbuf=0 qbuf-free=0 \
             argv-mem=0 obl=0 oll=0 omem=0 tot-mem=0"
        );
        self.log.record(attempt, unix_ms(), client, self.config.acllog_max_len.get());
    }

    fn record(&self, client: &Client, attempt: Attempt) {
        self.log.record(attempt, unix_ms(), client.line(), self.config.acllog_max_len.get());
    }
}

fn initial_default(config: &Config) -> User {
    let hashes: Vec<_> = config.passwords().iter().map(|clear| password::hash(clear.as_bytes())).collect();
    let mut user = User::initial_default();
    if !hashes.is_empty() {
        user.passwords = Passwords::AnyOf(hashes);
    }
    user
}

/// Copies the prefix of client-supplied text that the ACL log keeps.
fn truncated(text: &[u8]) -> Bytes {
    Bytes::copy_from_slice(&text[..text.len().min(ACL_LOG_TEXT_BYTES_MAX)])
}
