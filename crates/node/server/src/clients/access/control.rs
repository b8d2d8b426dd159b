//! The cluster's users as this node knows them, and whether they may do what they ask for.

use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::RwLock;
use rivermark_acl::{Denial, password};
use rivermark_cluster::users::{Passwords, User};
use rivermark_cluster::{Topology, Users};
use rivermark_config::Config;
use rivermark_protocol::Request;
use rivermark_protocol::commands::CommandSpec;
use rivermark_types::DatabaseIndex;
use rivermark_types::limits::ACL_LOG_TEXT_BYTES_MAX;

use super::accounts::{Account, Accounts};
use super::denied::log_subject;
use super::log::{AclLog, Attempt, Context, Reason};
use super::users_known::UsersKnown;
use crate::clients::Client;
use crate::cluster::handle::ClusterView;
use crate::process::clock::unix_ms;

/// Invariant: [`Self::accounts_of`] a topology are never older than that topology's users. So whatever is dispatched
/// after the node learned of a change is judged by it.
pub struct Access {
    config: Arc<Config>,
    cluster: Arc<ClusterView>,
    /// The user `default` as long as the cluster keeps no definition of it.
    initial_default: User,
    accounts: RwLock<Arc<Accounts>>,
    /// ACL LOG.
    pub log: AclLog,
}

impl Access {
    pub fn new(config: Arc<Config>, cluster: Arc<ClusterView>) -> Self {
        let mut initial_default = User::initial_default();
        if let Some(clear) = config.requirepass.get().reveal() {
            initial_default.passwords = Passwords::AnyOf(vec![password::hash(clear.as_bytes())]);
        }
        let accounts = Accounts::compile(&Users::default(), &initial_default, None);
        let accounts = RwLock::new(Arc::new(accounts));
        Self { config, cluster, initial_default, accounts, log: AclLog::default() }
    }

    /// The user `default` as long as the cluster keeps no definition of it.
    pub fn initial_default(&self) -> &User {
        &self.initial_default
    }

    /// The topology by which a request is judged, and whether users may be judged by it.
    pub fn judged_by(&self) -> (Arc<Topology>, UsersKnown) {
        // This must come first: a topology that was read before it could still be the old one.
        let users = if self.cluster.raft.has_caught_up() { UsersKnown::Yes } else { UsersKnown::No };
        (self.cluster.topology(), users)
    }

    /// Whether `sentinel-open` lets anybody run the command with this full name. Clients send some of these to every server
    /// before anything else, and give up if one fails.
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

    /// The users now.
    pub fn accounts(&self) -> Arc<Accounts> {
        self.accounts_of(&self.cluster.topology())
    }

    /// The users of a topology, or of a later one.
    pub fn accounts_of(&self, topology: &Topology) -> Arc<Accounts> {
        // The users' own version can go back, if the metadata shard has lost changes. The epoch cannot.
        let version = topology.epoch();
        let known = Arc::clone(&self.accounts.read());
        if known.version() >= version {
            return known;
        }
        let mut accounts = self.accounts.write();
        if accounts.version() < version {
            *accounts = Arc::new(
                Accounts::compile(topology.users(), &self.initial_default, Some(&accounts)).at_epoch(version),
            );
        }
        Arc::clone(&accounts)
    }

    /// Whether a user may run a request. Costs next to nothing for a user that may do everything.
    ///
    /// # Errors
    /// The user may not, and the log has the attempt.
    pub fn authorise(
        &self,
        client: &Client,
        account: &Account,
        spec: &'static CommandSpec,
        request: &Request,
        database: DatabaseIndex,
        context: Context,
    ) -> Result<(), Denial> {
        account.permissions().check(spec, request, database).inspect_err(|denial| {
            let (reason, object) = log_subject(*denial, spec, request);
            self.note(
                client,
                Attempt { reason, context, object: cut(object), username: account.name().clone() },
            );
        })
    }

    /// Notes a login that failed; `command` is the word that was to log in.
    pub fn note_failed_login(&self, client: &Client, username: &Bytes, command: &Bytes, context: Context) {
        let (object, username) = (cut(command), cut(username));
        self.note(client, Attempt { reason: Reason::Auth, context, object, username });
    }

    /// Notes what the console has refused.
    pub fn note_from_console(&self, address: SocketAddr, username: &[u8], reason: Reason, object: &[u8]) {
        let attempt =
            Attempt { reason, context: Context::TopLevel, object: cut(object), username: cut(username) };
        // Client libraries expect the numbers of CLIENT LIST in this line.
        let client = format!(
            "id=0 addr={address} fd=-1 name=console age=0 idle=0 db=0 sub=0 psub=0 multi=-1 qbuf=0 qbuf-free=0 \
             argv-mem=0 obl=0 oll=0 omem=0 tot-mem=0"
        );
        self.log.note(attempt, unix_ms(), client, self.config.acllog_max_len.get());
    }

    fn note(&self, client: &Client, attempt: Attempt) {
        self.log.note(attempt, unix_ms(), client.line(), self.config.acllog_max_len.get());
    }
}

/// The part of a client's text that the log keeps, in memory of its own.
fn cut(text: &[u8]) -> Bytes {
    Bytes::copy_from_slice(&text[..text.len().min(ACL_LOG_TEXT_BYTES_MAX)])
}
