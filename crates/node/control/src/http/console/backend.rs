//! Console logins, and the cluster overview, which needs no login.

use std::net::SocketAddr;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use rivermark_config::{AddressView, ConsoleMode};
use rivermark_console::backend::{Backend, Cluster, Policy, User};
use rivermark_console::{Console, backend as page};
use rivermark_inspect::Failure;
use rivermark_inspect::status::{Name, Redactor};
use rivermark_server::clients::access::{Principal, Reason};
use rivermark_server::process::clock::unix_ms;
use rivermark_server::security::secret::ClusterSecret;

use crate::health::status::translate;
use crate::http::console::user::ConsoleUser;
use crate::node::Node;

/// The same console twice. They differ only in the addresses that they show.
#[derive(Clone)]
pub struct Consoles {
    pub internal: Arc<Console>,
    /// For requests to the node's external address.
    pub external: Arc<Console>,
}

/// Sets up the console. Even if it is turned off, it checks the logins of the status and the metrics.
pub fn open(node: &Arc<Node>, secret: Option<&ClusterSecret>) -> Consoles {
    let config = &node.config;
    let policy = Policy {
        node: config.node_id,
        is_read_only: config.console == ConsoleMode::ReadOnly,
        is_open: config.console_open,
        needs_tls: config.port == 0,
    };
    let key = secret.map_or_else(|| rand::random::<[u8; 32]>().to_vec(), ClusterSecret::console_key);
    let console = |is_external| {
        Arc::new(Console::new(Box::new(NodeBackend { node: Arc::clone(node), is_external }), policy, &key))
    };
    Consoles { internal: console(false), external: console(true) }
}

struct NodeBackend {
    node: Arc<Node>,
    is_external: bool,
}

impl NodeBackend {
    fn view(&self) -> AddressView<'_> {
        self.node.config.address_view(self.is_external)
    }

    fn account(&self, name: &[u8]) -> Result<Option<Arc<Principal>>, Failure> {
        let (topology, users) = self.node.access.topology_and_users();
        users.check().map_err(|_| {
            let message = "this node has not reached its cluster since it started, so it cannot check logins: try \
                again later, or use another node";
            Failure::Unavailable(message.to_owned())
        })?;
        Ok(self.node.access.accounts_of(&topology).get(name).cloned())
    }
}

impl Backend for NodeBackend {
    fn now(&self) -> u64 {
        unix_ms()
    }

    fn advertises(&self, host: &str) -> bool {
        let topology = self.node.cluster.topology();
        let own = self.node.config.advertised();
        let addresses = topology.nodes().values().flat_map(|node| [&node.http_address, &node.resp_address]);
        let mut names = addresses.chain([&own.http_address]).filter_map(|address| address.rsplit_once(':'));
        names.any(|(name, _)| name.eq_ignore_ascii_case(host))
    }

    fn peers(&self) -> Vec<page::Peer> {
        let topology = self.node.cluster.topology();
        let seen = self.node.cluster.observation();
        let others = topology.nodes().values().filter(|node| node.id != seen.local);
        let peers = others.map(|node| page::Peer {
            id: node.id.get(),
            is_up: !seen.unreachable.contains(&node.id),
            http_address: self.view().translate(&node.http_address),
        });
        peers.collect()
    }

    fn redis_cli(&self) -> String {
        let own = self.node.config.advertised();
        let (address, tls) = if own.resp_address.is_empty() {
            (own.resp_tls_address, " --tls")
        } else {
            (own.resp_address, "")
        };
        let address = self.view().translate(&address);
        let (host, port) = address.rsplit_once(':').unwrap_or_default();
        format!("redis-cli -h {} -p {port}{tls}", host.trim_matches(['[', ']']))
    }

    fn user(&self, name: &[u8], address: SocketAddr) -> Result<Option<Box<dyn User>>, Failure> {
        let account = self.account(name)?.filter(|account| account.is_enabled());
        Ok(account.map(|account| ConsoleUser::boxed(&self.node, account, address)))
    }

    fn log_in(&self, name: &[u8], password: &[u8], address: SocketAddr) -> Result<Box<dyn User>, Failure> {
        let Some(account) = self.account(name)?.filter(|account| account.accepts(password)) else {
            self.node.access.record_console_denial(address, name, Reason::Auth, b"AUTH");
            return Err(Failure::NotLoggedIn(
                "wrong user name or password, or the user is disabled".to_owned(),
            ));
        };
        Ok(ConsoleUser::boxed(&self.node, account, address))
    }

    fn cluster<'a>(&'a self, reader: Option<&'a dyn User>) -> BoxFuture<'a, Cluster> {
        Box::pin(async move {
            let monitor = &self.node.health_monitor;
            let mut status = translate(monitor.cluster_status().await, self.view());
            let mut events = monitor.events.latest();
            let may_see = |name: &Name| reader.is_some_and(|user| user.may_see(name));
            let mut redactor = Redactor::new(&may_see);
            redactor.status(&mut status);
            for event in &mut events {
                redactor.message(&mut event.what);
            }
            let seen_at = status
                .nodes
                .iter()
                .filter_map(|node| Some((node.id, monitor.events.seen_at(node.id)?)))
                .collect();
            Cluster { status, seen_at, events }
        })
    }
}
