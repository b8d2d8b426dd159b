//! Where a server is and how to log in: URLs, passwords and certificates. No message contains a password.

use std::fmt;
use std::io::IsTerminal;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, anyhow, bail, ensure};
use redis::aio::MultiplexedConnection;
use redis::io::AsyncDNSResolver;
use redis::io::tcp::TcpSettings;
use redis::{
    AsyncConnectionConfig, Client, ClientTlsConfig, ConnectionAddr, IntoConnectionInfo, RedisConnectionInfo,
    RedisFuture, RedisResult, TlsCertificates,
};

use crate::arguments::ImportArguments;
use crate::fault::{Fault, Result, first_error};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const REPLY_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Address {
    pub host: String,
    pub port: u16,
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (host, port) = (self.host.escape_debug(), self.port);
        if self.host.contains(':') { write!(f, "[{host}]:{port}") } else { write!(f, "{host}:{port}") }
    }
}

/// How messages refer to one side and to its options.
struct Side {
    name: &'static str,
    password_variable: &'static str,
    flag_prefix: &'static str,
}

const SOURCE: Side =
    Side { name: "source", password_variable: "RIVERMARK_SOURCE_PASSWORD", flag_prefix: "--" };
const TARGET: Side = Side { name: "target", password_variable: "RIVERMARK_PASSWORD", flag_prefix: "--to-" };

pub(crate) struct Endpoint {
    side: Side,
    pub address: Address,
    /// The database that the URL names.
    pub database: Option<i64>,
    user: Option<String>,
    password: Option<String>,
    tls: Option<TlsCertificates>,
}

impl Endpoint {
    pub fn source(arguments: &ImportArguments) -> anyhow::Result<Self> {
        Self::parse(SOURCE, &arguments.source)?.with_files([
            &arguments.cacert,
            &arguments.cert,
            &arguments.key,
        ])
    }

    pub fn target(arguments: &ImportArguments) -> anyhow::Result<Self> {
        let files = [&arguments.to_cacert, &arguments.to_cert, &arguments.to_key];
        Self::parse(TARGET, &arguments.to)?.with_files(files)
    }

    fn parse(side: Side, text: &str) -> anyhow::Result<Self> {
        let invalid = || {
            anyhow!(
                "the {} must be written as redis://[USER@]HOST[:PORT][/DB], or rediss://… for TLS. \
                 Put the password in {}",
                side.name,
                side.password_variable
            )
        };
        let scheme = if text.contains("://") { "" } else { "redis://" };
        let url = redis::parse_redis_url(&format!("{scheme}{}", text.trim())).ok_or_else(invalid)?;
        let names_database = !url.path().trim_matches('/').is_empty();
        let info = url.into_connection_info().map_err(|_| invalid())?;
        let (host, port, tls) = match info.addr().clone() {
            ConnectionAddr::Tcp(host, port) => (host, port, None),
            ConnectionAddr::TcpTls { insecure: true, .. } => {
                bail!("certificates are always verified: name the authority with {}cacert", side.flag_prefix)
            }
            ConnectionAddr::TcpTls { host, port, .. } => {
                (host, port, Some(TlsCertificates { client_tls: None, root_cert: None }))
            }
            _ => return Err(invalid()),
        };
        let login = info.redis_settings();
        Ok(Self {
            side,
            address: Address { host, port },
            database: names_database.then(|| login.db()),
            // Redis 5 has no users, and takes only a password.
            user: login.username().filter(|user| *user != "default").map(str::to_owned),
            password: login.password().map(str::to_owned),
            tls,
        })
    }

    fn with_files(mut self, files: [&Option<PathBuf>; 3]) -> anyhow::Result<Self> {
        if files.iter().all(|file| file.is_none()) {
            return Ok(self);
        }
        let side = self.side.name;
        ensure!(self.tls.is_some(), "certificates need TLS: begin the address of the {side} with rediss://");
        let [authority, certificate, key] = files.map(|file| file.as_ref().map(read_pem).transpose());
        let client_tls = certificate?
            .zip(key?)
            .map(|(client_cert, client_key)| ClientTlsConfig { client_cert, client_key });
        self.tls = Some(TlsCertificates { client_tls, root_cert: authority? });
        Ok(self)
    }

    /// Tries the login, and asks for the password if one is needed and a person is there to type it.
    pub async fn log_in(&mut self) -> anyhow::Result<()> {
        let Side { password_variable, flag_prefix: flag, .. } = self.side;
        if self.password.is_none() {
            self.password = std::env::var(password_variable).ok().filter(|password| !password.is_empty());
        }
        loop {
            match self.connect(&self.address, 0).await {
                Err(Fault::Login(_)) if self.password.is_none() && std::io::stdin().is_terminal() => {
                    let prompt = format!("Password for {}: ", self.describe(&self.address));
                    self.password = Some(rpassword::prompt_password(prompt).context("reading the password")?);
                }
                Err(Fault::Login(reason)) => {
                    bail!(
                        "{reason}. Put the password in {password_variable}, and the user in the URL: USER@HOST"
                    )
                }
                Err(Fault::Unavailable(reason)) if self.tls.is_some() => bail!(
                    "{reason}. Check that this is the TLS port. A private authority needs {flag}cacert, and a \
                     server that checks its clients needs {flag}cert and {flag}key"
                ),
                Err(Fault::Unavailable(reason)) => {
                    bail!("{reason}. Check that this is the port for Redis clients; for TLS, write rediss://")
                }
                other => return Ok(other.map(drop)?),
            }
        }
    }

    pub fn describe(&self, node: &Address) -> String {
        format!("the {} {node}", self.side.name)
    }

    pub fn unreachable(&self, node: &Address, error: &redis::RedisError) -> Fault {
        let reason = error.to_string().replace(char::is_control, " ");
        Fault::Unavailable(format!("cannot reach {}: {reason}", self.describe(node)))
    }

    /// Connects to this server or another node of its cluster. The login is sent from here, because the client
    /// library would hide why it failed.
    pub async fn connect(&self, node: &Address, database: u8) -> Result<MultiplexedConnection> {
        let mut greeting = redis::pipe();
        if self.user.is_some() || self.password.is_some() {
            greeting.cmd("AUTH").arg(&self.user).arg(self.password.as_deref().unwrap_or_default());
        } else {
            greeting.cmd("SCAN").arg(0).arg("COUNT").arg(1);
        }
        if database != 0 {
            greeting.cmd("SELECT").arg(database);
        }
        let unreachable = |error| self.unreachable(node, &error);
        let mut connection = self.dial(node).await.map_err(unreachable)?;
        let replies =
            connection.send_packed_commands(&greeting, 0, greeting.len()).await.map_err(unreachable)?;
        match first_error(&replies) {
            Some(error) => Err(Fault::of_reply(&self.describe(node), error)),
            None => Ok(connection),
        }
    }

    async fn dial(&self, node: &Address) -> RedisResult<MultiplexedConnection> {
        // The lookup has its own timeout, so that a slow name server does not use up that of the connection.
        let resolved = Resolved(rivermark_dial::resolve(&node.to_string()).await?.addresses().to_vec());
        let Address { host, port } = node.clone();
        let address = match self.tls {
            Some(_) => ConnectionAddr::TcpTls { host, port, insecure: false, tls_params: None },
            None => ConnectionAddr::Tcp(host, port),
        };
        let info = address
            .into_connection_info()?
            .set_tcp_settings(TcpSettings::default().set_nodelay(true))
            .set_redis_settings(RedisConnectionInfo::default().set_skip_set_lib_name());
        let client = match &self.tls {
            Some(certificates) => Client::build_with_tls(info, certificates.clone())?,
            None => Client::open(info)?,
        };
        let config = AsyncConnectionConfig::new()
            .set_dns_resolver(resolved)
            .set_connection_timeout(Some(CONNECT_TIMEOUT))
            .set_response_timeout(Some(REPLY_TIMEOUT));
        Box::pin(client.get_multiplexed_async_connection_with_config(&config)).await
    }
}

/// Hands the result of a lookup to the client library, which tries all addresses at once.
struct Resolved(Vec<SocketAddr>);

impl AsyncDNSResolver for Resolved {
    fn resolve<'a, 'b: 'a>(
        &'a self,
        _host: &'b str,
        _port: u16,
    ) -> RedisFuture<'a, Box<dyn Iterator<Item = SocketAddr> + Send + 'a>> {
        Box::pin(async { Ok(Box::new(self.0.iter().copied()) as Box<dyn Iterator<Item = _> + Send>) })
    }
}

fn read_pem(file: &PathBuf) -> anyhow::Result<Vec<u8>> {
    let bytes = std::fs::read(file).with_context(|| format!("cannot read {}", file.display()))?;
    let text = String::from_utf8_lossy(&bytes);
    ensure!(text.contains("-----BEGIN"), "{} is not a certificate or key in PEM format", file.display());
    Ok(text.trim_start_matches('\u{feff}').into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_urls_or_hosts() {
        for (text, address, database, is_tls) in [
            ("old", "old:6379", None, false),
            ("old:7000", "old:7000", None, false),
            ("redis://[::1]:7000/", "[::1]:7000", None, false),
            ("rediss://reader@old/0", "old:6379", Some(0), true),
            (" valkey://old/3 ", "old:6379", Some(3), false),
        ] {
            let endpoint = Endpoint::parse(SOURCE, text).unwrap();
            assert_eq!(endpoint.address.to_string(), address);
            assert_eq!((endpoint.database, endpoint.tls.is_some()), (database, is_tls), "{text}");
        }
    }

    #[test]
    fn errors_do_not_repeat_the_password() {
        for text in ["http://u:hunter2@old", "redis://u:hunter2@old/x", "rediss://:hunter2@old#insecure"] {
            let error = Endpoint::parse(SOURCE, text).err().unwrap();
            assert!(!format!("{error:#}").contains("hunter2"), "{error:#}");
        }
    }
}
