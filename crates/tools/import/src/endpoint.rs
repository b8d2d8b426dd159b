//! Where a server is and how to log in: URLs, passwords and certificates. No message contains a password.

mod url_options;

use std::fmt;
use std::io::{self, IsTerminal};
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, anyhow, bail, ensure};
use redis::aio::MultiplexedConnection;
use redis::{AsyncConnectionConfig, ConnectionAddr, IntoConnectionInfo, RedisConnectionInfo};
use rivermark_input::password;
use tokio::io::{AsyncRead, AsyncWrite};

use self::url_options::UrlOptions;
use crate::arguments::ImportArguments;
use crate::fault::{Fault, Result, first_error};
use crate::progress::note;
use crate::tls::{Tls, TlsOptions, is_certificate_refusal};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const REPLY_TIMEOUT: Duration = Duration::from_secs(60);
/// The maximum number of requests in one socket write. Servers handle one long pipeline far more cheaply than many
/// short ones.
const REQUESTS_PER_WRITE_MAX: usize = 1024;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Address {
    pub host: String,
    pub port: u16,
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let host = self.host.escape_debug();
        let port = self.port;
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
    /// It takes precedence over `password`.
    password_file: Option<PathBuf>,
    tls: Option<Tls>,
    /// Whether this is the follower of a standby, which runs for months.
    is_follower: bool,
    has_logged_in: bool,
}

impl Endpoint {
    pub fn source(arguments: &ImportArguments) -> anyhow::Result<Self> {
        let ImportArguments { source, cacert, cert, key, server_name, insecure, .. } = arguments;
        let authority = cacert.as_ref();
        let identity = cert.as_ref().zip(key.as_ref());
        let tls =
            TlsOptions { authority, identity, server_name: server_name.as_ref(), is_insecure: *insecure };
        Self::parse(SOURCE, source, &tls)?.with_options(arguments, arguments.password_file.clone())
    }

    pub fn target(arguments: &ImportArguments) -> anyhow::Result<Self> {
        let ImportArguments { to, to_cacert, to_cert, to_key, to_server_name, to_insecure, .. } = arguments;
        let authority = to_cacert.as_ref();
        let identity = to_cert.as_ref().zip(to_key.as_ref());
        let server_name = to_server_name.as_ref();
        let to = to.as_deref().unwrap_or("127.0.0.1:6379");
        Self::parse(TARGET, to, &TlsOptions { authority, identity, server_name, is_insecure: *to_insecure })?
            .with_options(arguments, arguments.to_password_file.clone())
    }

    fn with_options(
        self,
        arguments: &ImportArguments,
        password_file: Option<PathBuf>,
    ) -> anyhow::Result<Self> {
        let endpoint = Self { password_file, is_follower: arguments.standby && !arguments.resync, ..self };
        endpoint.password()?;
        Ok(endpoint)
    }

    fn password(&self) -> anyhow::Result<Option<String>> {
        match &self.password_file {
            Some(file) => password::read_file(&format!("{}password-file", self.side.flag_prefix), file)
                .map(Some)
                .map_err(anyhow::Error::msg),
            None if self.password.is_none() && self.side.name == TARGET.name => {
                password::read_file_of_variable().map_err(anyhow::Error::msg)
            }
            None => Ok(self.password.clone()),
        }
    }

    fn parse(side: Side, text: &str, options: &TlsOptions<'_>) -> anyhow::Result<Self> {
        let invalid = || {
            anyhow!(
                "the {} must be written as redis://[USER@]HOST[:PORT][/DB], or rediss://… for TLS. \
                 Put the password in {}",
                side.name,
                side.password_variable
            )
        };
        let scheme = if text.contains("://") { "" } else { "redis://" };
        let mut url = redis::parse_redis_url(&format!("{scheme}{}", text.trim())).ok_or_else(invalid)?;
        let parameters: Vec<_> = url.query_pairs().into_owned().collect();
        url.set_query(None);
        let names_database = !url.path().trim_matches('/').is_empty();
        // The `#` may be part of a password.
        ensure!(url.fragment().is_none_or(|fragment| fragment == "insecure"), invalid());
        let info = url.into_connection_info().map_err(|_| invalid())?;
        let (host, port, uses_tls) = match info.addr().clone() {
            ConnectionAddr::Tcp(host, port) => (host, port, None),
            ConnectionAddr::TcpTls { insecure: true, .. } if !options.is_insecure => {
                bail!("to skip certificate verification, add {}insecure", side.flag_prefix)
            }
            ConnectionAddr::TcpTls { host, port, .. } => (host, port, Some(true)),
            _ => return Err(invalid()),
        };
        // A connection string of .NET would pass for a host name, and be printed with its password.
        ensure!(
            host.chars().all(|letter| letter.is_ascii_alphanumeric() || "._-:".contains(letter)),
            invalid()
        );

        let login = info.redis_settings();
        let mut given = UrlOptions {
            database: names_database.then(|| login.db()),
            user: login.username().map(str::to_owned),
            password: login.password().map(str::to_owned),
            uses_tls,
            ..UrlOptions::default()
        };
        for (name, value) in parameters {
            given
                .add(&name, &value)
                .with_context(|| format!("cannot use the address of the {}", side.name))?;
        }
        if !given.ignored.is_empty() {
            note(&format!(
                "Warning: these parameters of the {} have no effect: {}.",
                side.name,
                given.ignored.join(", ")
            ));
        }
        let tls = if given.uses_tls == Some(true) { Some(Tls::new(&host, options)?) } else { None };
        ensure!(
            tls.is_some() || *options == TlsOptions::default(),
            "TLS options require a TLS URL: start the {} address with rediss://",
            side.name
        );
        Ok(Self {
            side,
            address: Address { host, port },
            database: given.database,
            // Redis 5 has no users, and takes only a password.
            user: given.user.filter(|user| user != "default"),
            password: given.password,
            password_file: None,
            tls,
            is_follower: false,
            has_logged_in: false,
        })
    }

    /// Tries to log in, and prompts for the password if one is needed and standard input is a terminal.
    pub async fn log_in(&mut self) -> anyhow::Result<()> {
        let Side { password_variable, flag_prefix: flag, .. } = self.side;
        if self.password.is_none() {
            self.password = std::env::var(password_variable).ok().filter(|password| !password.is_empty());
        }
        loop {
            match self.connect(&self.address, 0).await {
                Err(Fault::Login(reason)) if self.password_file.is_some() => {
                    bail!(
                        "{reason}. Check the first line of {flag}password-file, and put the user in the URL: USER@HOST"
                    )
                }
                Err(Fault::Login(_)) if self.password.is_none() && std::io::stdin().is_terminal() => {
                    let prompt = format!("Password for {}: ", self.describe(&self.address));
                    self.password =
                        Some(rpassword::prompt_password(prompt).context("cannot read the password")?);
                }
                Err(Fault::Login(reason)) => {
                    bail!(
                        "{reason}. Put the password in {password_variable}, and the user in the URL: USER@HOST"
                    )
                }
                Err(Fault::Unavailable(reason)) if self.tls.is_some() => bail!(
                    "{reason}. Check that this is the TLS port. If the server requires a client certificate, add {flag}cert \
                     and {flag}key"
                ),
                Err(Fault::Unavailable(reason)) => {
                    bail!("{reason}. Check that this is the port for Redis clients; for TLS, use rediss://")
                }
                other => {
                    other?;
                    self.has_logged_in = true;
                    return Ok(());
                }
            }
        }
    }

    pub fn user(&self) -> &str {
        self.user.as_deref().unwrap_or("default")
    }

    pub fn describe(&self, node: &Address) -> String {
        format!("the {} {node}", self.side.name)
    }

    pub fn unreachable(&self, node: &Address, error: &impl fmt::Display) -> Fault {
        let reason = error.to_string().replace(char::is_control, " ");
        Fault::Unavailable(format!("cannot reach {}: {reason}", self.describe(node)))
    }

    /// Connects to this server or another node of its cluster. A follower waits for a password or a certificate that is being renewed.
    pub async fn connect(&self, node: &Address, database: u32) -> Result<MultiplexedConnection> {
        let fault = match self.connect_once(node, database).await {
            Ok(connection) => return Ok(connection),
            Err(fault) => fault,
        };
        if let Some(tls) = &self.tls {
            tls.forget_files();
        }
        let waits = self.is_follower && self.has_logged_in;
        Err(match fault {
            Fault::Certificate(reason) if waits => Fault::Unavailable(reason),
            Fault::Login(reason) if waits && self.password_file.is_some() => Fault::Unavailable(reason),
            // With TLS 1.3, a server refuses a client's certificate after the handshake, which looks like any closed connection.
            Fault::Unavailable(reason) if waits && self.tls.is_some() => {
                let flag = self.side.flag_prefix;
                Fault::Unavailable(format!(
                    "{reason}. If the server runs, check that it accepts {flag}cert and {flag}key"
                ))
            }
            fault => fault,
        })
    }

    /// The login is sent from here, because the client library would hide why it failed.
    async fn connect_once(&self, node: &Address, database: u32) -> Result<MultiplexedConnection> {
        let password = self.password().map_err(|error| Fault::Login(format!("{error:#}")))?;
        let mut handshake = redis::pipe();
        if self.user.is_some() || password.is_some() {
            handshake.cmd("AUTH").arg(&self.user).arg(password.unwrap_or_default());
        } else {
            handshake.cmd("SCAN").arg(0).arg("COUNT").arg(1);
        }
        if database != 0 {
            handshake.cmd("SELECT").arg(database);
        }
        let mut connection =
            Box::pin(self.dial(node)).await.map_err(|error| self.dial_fault(node, &error))?;
        let replies = connection.send_packed_commands(&handshake, 0, handshake.len()).await;
        let replies = replies.map_err(|error| self.unreachable(node, &error))?;
        match first_error(&replies) {
            Some(error) => Err(Fault::of_reply(&self.describe(node), error)),
            None => Ok(connection),
        }
    }

    async fn dial(&self, node: &Address) -> io::Result<MultiplexedConnection> {
        // The DNS lookup has its own timeout, so that a slow name server does not use up the connect timeout.
        let destination = rivermark_dial::resolve(&node.to_string()).await?;
        let connect = async {
            let stream = destination.connect().await?;
            stream.set_nodelay(true)?;
            match &self.tls {
                Some(tls) => multiplex(tls.connect(&node.host, stream).await?).await,
                None => multiplex(stream).await,
            }
        };
        tokio::time::timeout(CONNECT_TIMEOUT, connect).await?
    }

    fn dial_fault(&self, node: &Address, error: &io::Error) -> Fault {
        let fault = self.unreachable(node, error);
        let flag = self.side.flag_prefix;
        if !is_certificate_refusal(error) {
            return fault;
        }
        Fault::Certificate(format!(
            "{fault}. Pass a private CA certificate with {flag}cacert, and the name in the certificate with \
             {flag}server-name. {flag}insecure skips verification"
        ))
    }
}

async fn multiplex(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
) -> io::Result<MultiplexedConnection> {
    let config = AsyncConnectionConfig::new()
        .set_response_timeout(Some(REPLY_TIMEOUT))
        .set_pipeline_buffer_size(REQUESTS_PER_WRITE_MAX);
    let settings = RedisConnectionInfo::default().set_skip_set_lib_name();
    let (connection, driver) =
        MultiplexedConnection::new_with_config(&settings, stream, config).await.map_err(io::Error::other)?;
    tokio::spawn(driver);
    Ok(connection)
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
            let endpoint = Endpoint::parse(SOURCE, text, &TlsOptions::default()).unwrap();
            assert_eq!(endpoint.address.to_string(), address);
            assert_eq!((endpoint.database, endpoint.tls.is_some()), (database, is_tls), "{text}");
        }
    }

    #[test]
    fn errors_do_not_contain_the_password() {
        for text in ["http://u:hunter2@old", "redis://u:hunter2@old/x", "rediss://:hunter2@old#insecure"] {
            let error = Endpoint::parse(SOURCE, text, &TlsOptions::default()).err().unwrap();
            assert!(!format!("{error:#}").contains("hunter2"), "{error:#}");
        }
    }

    #[test]
    fn a_parameter_is_understood_or_refused_and_no_error_has_the_password() {
        let insecure = TlsOptions { is_insecure: true, ..TlsOptions::default() };
        let url = "redis://old?db=3&ssl=True&username=ann&password=a%26b&socket_timeout=5";
        let Endpoint { database, user, password, tls, .. } =
            Endpoint::parse(SOURCE, url, &insecure).expect("valid");
        assert_eq!(
            (database, user.as_deref(), password.as_deref(), tls.is_some()),
            (Some(3), Some("ann"), Some("a&b"), true)
        );
        for refused in [
            "redis://old/2?db=3",
            "rediss://old?ssl=false",
            "redis://old?db=sesame",
            "redis://old?ssl_cert_reqs=none",
            "redis://old?auth[]=sesame",
            "redis://old?password=open&sesamedb",
            "old,password=sesame,abortConnect=False",
            "redis://ann:12?sesame@old",
            "redis://ann:12#sesame@old",
        ] {
            let error = Endpoint::parse(SOURCE, refused, &TlsOptions::default()).err().expect(refused);
            assert!(!format!("{error:#}").contains("sesame"), "{error:#}");
        }
    }
}
