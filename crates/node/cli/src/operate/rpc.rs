//! How a subcommand gets to the nodes' RPC ports: it asks one node over HTTP for their addresses, and authenticates like a
//! node or with a named login.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{anyhow, bail};
use futures_util::future::join_all;
use rivermark_cluster::logins::LoginRole;
use rivermark_config::Config;
use rivermark_control::health::status::LocalNodeInfo;
use rivermark_control::startup::platform;
use rivermark_input::ConnectionArguments;
use rivermark_inspect::status::ClusterStatus;
use rivermark_output::say_err;
use rivermark_raft::{AdminClient, Dialer, TcpDialer};
use rivermark_server::security::login::LoginDialer;
use rivermark_server::security::secret::ClusterSecret;
use rivermark_server::security::tls::Certificates;
use rivermark_types::NodeId;
use tokio::time::timeout;

use crate::admin::{RESPONSE_TIMEOUT, ask};
use crate::client::{Client, login_dialer};

/// How often a command that waits asks for the status.
pub const POLL_INTERVAL: Duration = Duration::from_millis(200);
const SECRET_VARIABLES: [&str; 2] = ["RIVERMARK_CLUSTER_SECRET", "RIVERMARK_CLUSTER_SECRET_FILE"];

/// The least that a subcommand needs. The cluster secret allows everything.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Needs {
    Secret,
    Role(LoginRole),
}

/// Finds the cluster of the client's node.
pub async fn operator(
    client: &Client,
    connection: &ConnectionArguments,
    needs: Needs,
) -> anyhow::Result<AdminClient> {
    let status = status(client).await?;
    let cluster_id = u128::from_str_radix(&status.cluster_id, 16).map_err(|_| {
        anyhow!(
            "{} has not joined a cluster yet: `rivermark health` shows what it is waiting for",
            client.address()
        )
    })?;
    let nodes: BTreeMap<NodeId, String> =
        status.nodes.iter().map(|node| (NodeId::new(node.id), node.rpc_address.clone())).collect();
    warn_of_unreachable(&status).await;
    let dialer = match login_dialer(connection)? {
        Some(login) => {
            check_login(&login, &status, needs).await?;
            Arc::new(login)
        }
        None => {
            // With a user, the password is for a proxy in front of the HTTP port.
            if let (Some(file), None) = (&connection.password_file, &connection.user) {
                say_err!("{} has no password of a login, so the cluster secret is used", file.display());
            }
            let Some(config) = credentials(client, connection).await?.filter(Config::authenticates_nodes)
            else {
                let operator = AdminClient::new(Arc::new(TcpDialer), cluster_id, &nodes);
                // If the nodes do not admit this user, later calls would only report that they do not respond.
                operator.topology().await?;
                return Ok(operator);
            };
            dialer(&config)?
        }
    };
    Ok(AdminClient::new(dialer, cluster_id, &nodes))
}

/// The nodes enforce the role, but later calls would only report that they do not respond.
async fn check_login(login: &LoginDialer, status: &ClusterStatus, needs: Needs) -> anyhow::Result<()> {
    let Needs::Role(needed) = needs else {
        bail!(
            "this command needs the cluster secret, and cannot use a login: leave out --password-file, and unset RIVERMARK_PASSWORD"
        )
    };
    let mut refusal = None;
    for node in status.nodes.iter().filter(|node| node.reachable) {
        let address = &node.rpc_address;
        let Ok(Ok(connection)) = timeout(RESPONSE_TIMEOUT, login.connect(address.clone())).await else {
            continue;
        };
        match login.log_in(address, connection).await {
            Ok((_, Some(role))) if role != needed => {
                bail!("this login has the role {role}, and this command needs the role {needed}")
            }
            Ok(_) => return Ok(()),
            Err(error) => refusal = Some(anyhow!("cannot log in to node {} at {address}: {error}", node.id)),
        }
    }
    refusal.map_or(Ok(()), Err)
}

pub async fn status(client: &Client) -> anyhow::Result<ClusterStatus> {
    Ok(ask(client, "/v1/status", RESPONSE_TIMEOUT).await?.0)
}

/// Calls to nodes have short timeouts, which a slow name lookup would use up. They reuse the result of this one.
///
/// # Errors
/// The name is unknown, or the port does not accept connections.
pub async fn try_connecting(address: &str) -> anyhow::Result<()> {
    let destination = rivermark_dial::resolve(address).await?;
    let connected = timeout(RESPONSE_TIMEOUT, destination.connect()).await;
    connected.map_err(|_| anyhow!("no connection within {} s", RESPONSE_TIMEOUT.as_secs()))??;
    Ok(())
}

/// Later calls would only report that these nodes do not respond, although they are up.
async fn warn_of_unreachable(status: &ClusterStatus) {
    let up = || status.nodes.iter().filter(|node| node.reachable);
    let attempts = join_all(up().map(|node| try_connecting(&node.rpc_address))).await;
    for (node, attempt) in up().zip(attempts) {
        if let Err(reason) = attempt {
            let id = node.id;
            let address = &node.rpc_address;
            say_err!(
                "node {id} is up, but this machine cannot connect to its RPC address {address}: {reason}"
            );
        }
    }
}

fn dialer(config: &Config) -> anyhow::Result<Arc<dyn Dialer>> {
    let loaded = Certificates::load(config)?;
    let certificates = if config.tls_cluster { loaded } else { None };
    Ok(platform::dialer(certificates.as_ref(), ClusterSecret::of(config)?.as_ref()))
}

/// Finds the secret or the certificates that nodes authenticate with: in the given configuration, in that of a node on
/// this machine, or in the environment alone.
async fn credentials(client: &Client, connection: &ConnectionArguments) -> anyhow::Result<Option<Config>> {
    let connection = &crate::context::resolve(connection)?;
    if let Some(file) = connection.config_file().map_err(anyhow::Error::msg)? {
        let config = Config::load(Some(&file), &[])?;
        // The image sets RIVERMARK_CONFIG, but the nodes of `rivermark dev` in it have files of their own.
        if connection.config.is_some() || config.authenticates_nodes() {
            return Ok(Some(config));
        }
    }
    if let Some(file) = local_config_file(client).await.filter(|file| may_read(file)) {
        // A secret that the shell has for another cluster must not conflict with this node's `cluster-secret-file`.
        let without_variable = || Config::load(Some(&file), &[("cluster-secret", String::new())]);
        return Ok(Some(
            Config::load(Some(&file), &[]).or_else(|error| without_variable().map_err(|_| error))?,
        ));
    }
    let has_variable = SECRET_VARIABLES.iter().any(|name| std::env::var_os(name).is_some());
    Ok(has_variable.then(|| Config::load(None, &[])).transpose()?)
}

fn may_read(file: &Path) -> bool {
    let is_denied = std::fs::File::open(file).is_err_and(|error| error.kind() == ErrorKind::PermissionDenied);
    if is_denied {
        say_err!("cannot read {}, which may contain the cluster secret: permission denied", file.display());
    }
    !is_denied
}

/// Returns the configuration file of a node on this machine, as the node reports it.
async fn local_config_file(client: &Client) -> Option<PathBuf> {
    if !client.address().is_local() {
        return None;
    }
    let (LocalNodeInfo { config_file, external, .. }, _) =
        ask(client, "/v1/node", RESPONSE_TIMEOUT).await.ok()?;
    // The node may run in a container with files of its own.
    config_file.filter(|file| external.is_none() && file.exists())
}
