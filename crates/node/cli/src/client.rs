//! An HTTP client for a node, with optional login and TLS. Of several nodes, it uses one until that fails.

use std::io::{IsTerminal, stdin, stdout};
use std::os::unix::ffi::OsStringExt;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use anyhow::{Context, anyhow, ensure};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use hyper::StatusCode;
use rivermark_dial::http::send;
use rivermark_input::{ConnectionArguments, HttpAddress, TlsFiles, pem};
use rivermark_inspect::{ErrorBody, GroupColumn, ListRequest};
use rivermark_output::{printable, say_err};
use rivermark_server::security::login::{LoginDialer, LoginKey};
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, RootCertStore};
use serde::de::DeserializeOwned;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

use crate::context;

const NO_NODE: &str = "no node responds at that address; use a node's HTTP address, by default port 8379";
const NO_ROUTE: &str = "the node does not have this feature: check the address, or upgrade the node";
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
/// How long one of several nodes has to show that it serves.
const SERVING_TIMEOUT: Duration = Duration::from_secs(2);

/// Where a node listens, according to its configuration file.
#[derive(Default)]
pub struct Endpoint {
    pub address: HttpAddress,
    /// If the node has TLS: the address that its certificate is issued for, and the files.
    pub tls: Option<(HttpAddress, TlsFiles)>,
}

/// Reads a node's configuration file.
pub type ReadEndpoint = fn(&Path) -> anyhow::Result<Endpoint>;

#[derive(Debug, thiserror::Error)]
pub(crate) enum Failure {
    /// The stream or the group does not exist.
    #[error("{0}")]
    Missing(String),
    #[error(
        "{0}. Specify the user with --user, and the password in RIVERMARK_PASSWORD or with --password-file"
    )]
    Login(String),
    #[error("{0}")]
    Refused(String),
    /// A retry may succeed.
    #[error("{0}")]
    Unavailable(String),
}

pub struct Client {
    addresses: Vec<HttpAddress>,
    /// The name of the context that applies.
    pub(crate) context: Option<String>,
    /// The position of the address in use.
    current: AtomicUsize,
    tls: Option<TlsConnector>,
    authorization: Option<String>,
    /// A hint about a suspicious password. It is shown if the login fails.
    password_hint: &'static str,
}

impl Client {
    /// For the routes that show streams. Uses TLS if the configuration has it, to protect the password. Prompts for the
    /// password if one is needed and a person is there to type it.
    pub(crate) async fn log_in(arguments: &ConnectionArguments, read: ReadEndpoint) -> anyhow::Result<Self> {
        let arguments = &context::resolve(arguments)?;
        let file = arguments.config_file().map_err(anyhow::Error::msg)?;
        let endpoint = file.as_deref().map(read).transpose()?.unwrap_or_default();
        let prefers_tls = endpoint.tls.is_some();
        Self::new(arguments, endpoint, prefers_tls).await?.with_login(arguments).await
    }

    /// For the routes that need no login. Uses TLS or a login only if the arguments ask for it, as a proxy may require:
    /// nodes always accept plain text too, and their certificates need not name the address of a tunnel.
    ///
    /// # Errors
    /// An argument is invalid, or a file cannot be used.
    pub async fn open(arguments: &ConnectionArguments, read: ReadEndpoint) -> anyhow::Result<Self> {
        let arguments = &context::resolve(arguments)?;
        let has_login =
            arguments.user.is_some() || arguments.password_file.is_some() || arguments.password.is_some();
        if has_login {
            return Self::log_in(arguments, read).await;
        }
        let given = arguments.given_addresses().map_err(anyhow::Error::msg)?;
        let needs_file = given.first().is_none_or(|address| address.is_tls == Some(true));
        let file = arguments.config_file().map_err(anyhow::Error::msg)?.filter(|_| needs_file);
        let endpoint = match file.as_deref().map(read).transpose() {
            // In a container, the variable names a file that the node's own flags may complete. Health checks must work there.
            Err(error) if arguments.config.is_none() => {
                say_err!("rivermark: ignoring RIVERMARK_CONFIG: {error:#}");
                None
            }
            endpoint => endpoint?,
        };
        Self::new(arguments, endpoint.unwrap_or_default(), false).await
    }

    async fn new(
        arguments: &ConnectionArguments,
        endpoint: Endpoint,
        prefers_tls: bool,
    ) -> anyhow::Result<Self> {
        let given = arguments.given_addresses().map_err(anyhow::Error::msg)?;
        let scheme_is_tls = given.iter().filter_map(|address| address.is_tls).max();
        let uses_tls = arguments.tls.is_some() || scheme_is_tls.unwrap_or(prefers_tls);
        let (certified, files) = endpoint.tls.filter(|_| uses_tls).unzip();
        let files = arguments.tls.clone().or(files).unwrap_or_default();
        let tls = uses_tls.then(|| connector(&files)).transpose()?;
        let addresses = if given.is_empty() { vec![certified.unwrap_or(endpoint.address)] } else { given };
        let client = Self {
            addresses,
            context: arguments.context.clone(),
            current: AtomicUsize::new(0),
            tls,
            authorization: None,
            password_hint: "",
        };
        client.choose_node().await;
        Ok(client)
    }

    /// Prefers a node that serves to one that merely responds, beginning with the current one. Returns whether any responds.
    async fn choose_node(&self) -> bool {
        let count = self.addresses.len();
        let first = self.current.load(Relaxed);
        let mut responding = None;
        for position in (first..first + count).map(|position| position % count).filter(|_| count > 1) {
            match self.send_to(&self.addresses[position], None, None, "/servingz", SERVING_TIMEOUT).await {
                Ok((StatusCode::OK, _)) => {
                    responding = Some(position);
                    break;
                }
                Ok(_) => responding = responding.or(Some(position)),
                Err(_) => {}
            }
        }
        let Some(position) = responding else { return false };
        self.current.store(position, Relaxed);
        true
    }

    async fn with_login(mut self, arguments: &ConnectionArguments) -> anyhow::Result<Self> {
        let user = arguments.user.as_deref().unwrap_or("default");
        let mut password = given_password(arguments)?;
        // It is for the RPC port, and must never be sent.
        if password.as_deref().is_some_and(LoginKey::is_password) {
            return Ok(self);
        }
        let may_prompt = password.is_none() && stdin().is_terminal() && stdout().is_terminal();
        if may_prompt && (arguments.user.is_some() || self.needs_login().await?) {
            password = Some(rpassword::prompt_password(format!("Password for {user}: "))?.into_bytes());
        }
        self.password_hint = match password.as_deref() {
            Some([]) => " (the given password is empty)",
            Some(password) if password.trim_ascii() != password => {
                " (the given password begins or ends with white space)"
            }
            _ => "",
        };
        if password.is_some() || arguments.user.is_some() {
            self.authorization = Some(basic(user, &password.unwrap_or_default()));
        }
        Ok(self)
    }

    pub(crate) fn has_login(&self) -> bool {
        self.authorization.is_some()
    }

    pub fn address(&self) -> &HttpAddress {
        &self.addresses[self.current.load(Relaxed)]
    }

    async fn needs_login(&self) -> Result<bool, Failure> {
        match self.probe().await {
            Err(failure @ Failure::Unavailable(_)) => Err(failure),
            answer => Ok(matches!(answer, Err(Failure::Login(_)))),
        }
    }

    /// A request that needs a login and nothing else.
    pub(crate) async fn probe(&self) -> Result<Bytes, Failure> {
        self.get(&ListRequest::<GroupColumn> { limit: 0, ..ListRequest::default() }.path()).await
    }

    pub(crate) async fn ask<T: DeserializeOwned>(&self, path: &str) -> anyhow::Result<T> {
        self.decode(&self.get(path).await?)
    }

    /// Sends a POST. It always names its user, so a missing password must be found out before, or it would count as a wrong one.
    pub(crate) async fn change<T: DeserializeOwned>(&self, path: &str) -> anyhow::Result<T> {
        self.post(path, Bytes::new()).await
    }

    /// Like [`Self::change`], with a body.
    pub(crate) async fn post<T: DeserializeOwned>(&self, path: &str, body: Bytes) -> anyhow::Result<T> {
        let login = match &self.authorization {
            Some(login) => login.clone(),
            None => self.probe().await.map(|_| basic("default", b""))?,
        };
        let response = self.send(Some(body), Some(&login), path, RESPONSE_TIMEOUT).await;
        self.decode(&self.body(response.context("the change was not confirmed"))?)
    }

    fn decode<T: DeserializeOwned>(&self, body: &[u8]) -> anyhow::Result<T> {
        serde_json::from_slice(body)
            .with_context(|| format!("{} does not respond like a Rivermark node", self.address()))
    }

    pub(crate) async fn get(&self, path: &str) -> Result<Bytes, Failure> {
        self.body(self.request(path, RESPONSE_TIMEOUT).await)
    }

    fn body(&self, response: anyhow::Result<(StatusCode, Bytes)>) -> Result<Bytes, Failure> {
        match response {
            Ok((StatusCode::OK, body)) => Ok(body),
            Ok((status, body)) => Err(match failure(status, &body) {
                Failure::Login(reason) => Failure::Login(reason + self.password_hint),
                other => other,
            }),
            Err(error) => Err(Failure::Unavailable(format!("{error:#}"))),
        }
    }

    /// Sends a GET. The time limit begins after the name lookup, which has its own.
    ///
    /// # Errors
    /// No response arrived. The message names the address and the cause.
    pub async fn request(&self, path: &str, limit: Duration) -> anyhow::Result<(StatusCode, Bytes)> {
        self.send(None, self.authorization.as_deref(), path, limit).await
    }

    /// After a failure, another node takes over. It repeats a GET, but not a POST, which may have taken effect.
    async fn send(
        &self,
        body: Option<Bytes>,
        login: Option<&str>,
        path: &str,
        limit: Duration,
    ) -> anyhow::Result<(StatusCode, Bytes)> {
        let used = self.current.load(Relaxed);
        let is_get = body.is_none();
        let response = self.send_to(self.address(), body, login, path, limit).await;
        if response.as_ref().is_ok_and(|(status, _)| !status.is_server_error()) || self.addresses.len() == 1 {
            return response;
        }
        match self.choose_node().await {
            true if is_get && self.current.load(Relaxed) != used => {
                self.send_to(self.address(), None, login, path, limit).await
            }
            true => response,
            false => response.with_context(|| format!("none of the {} nodes responds", self.addresses.len())),
        }
    }

    async fn send_to(
        &self,
        address: &HttpAddress,
        body: Option<Bytes>,
        login: Option<&str>,
        path: &str,
        limit: Duration,
    ) -> anyhow::Result<(StatusCode, Bytes)> {
        let host_port = address.to_string();
        let path = format!("{}{path}", address.prefix);
        let destination = rivermark_dial::resolve(&host_port).await?;
        let exchange = async {
            let stream = destination.connect().await.context(NO_NODE)?;
            let Some(tls) = &self.tls else {
                return send(body, login, stream, &host_port, &path).await.context(NO_NODE);
            };
            let name = ServerName::try_from(address.host.clone())?;
            let advice = "TLS failed; the node needs a certificate for this host, signed by the CA in --cacert (use http:// if it has none)";
            let stream = tls.connect(name, stream).await.context(advice)?;
            send(body, login, stream, &host_port, &path)
                .await
                .context("the node closed the connection; it may require --cert and --key")
        };
        let timed_out = |_| Err(anyhow!("no response within {} s", limit.as_secs()));
        timeout(limit, exchange).await.unwrap_or_else(timed_out).with_context(|| address.to_string())
    }
}

fn basic(user: &str, password: &[u8]) -> String {
    format!("Basic {}", BASE64_STANDARD.encode([user.as_bytes(), b":", password].concat()))
}

fn failure(status: StatusCode, body: &[u8]) -> Failure {
    let reason = serde_json::from_slice(body).map(|ErrorBody { error }| printable(error.as_bytes()));
    match (status, reason) {
        (StatusCode::NOT_FOUND, Ok(reason)) if reason.starts_with("there is no route") => {
            Failure::Refused(NO_ROUTE.to_owned())
        }
        (StatusCode::BAD_REQUEST, Ok(reason)) if reason.starts_with("unknown parameter") => {
            Failure::Refused(format!("{NO_ROUTE} ({reason})"))
        }
        (StatusCode::METHOD_NOT_ALLOWED, _) => Failure::Refused(NO_ROUTE.to_owned()),
        (StatusCode::NOT_FOUND, Ok(reason)) => Failure::Missing(reason),
        (StatusCode::NOT_FOUND, Err(_)) => Failure::Refused(
            "this address does not serve the streams API: check the address, or upgrade the node".to_owned(),
        ),
        (StatusCode::UNAUTHORIZED, Ok(reason)) => Failure::Login(reason.trim_end_matches('.').to_owned()),
        (_, reason) => {
            let reason = reason.unwrap_or_else(|_| format!("the node responded with {status}"));
            if status.is_server_error() { Failure::Unavailable(reason) } else { Failure::Refused(reason) }
        }
    }
}

/// `None` unless the given password is that of a named login.
pub(crate) fn login_dialer(arguments: &ConnectionArguments) -> anyhow::Result<Option<LoginDialer>> {
    let arguments = &context::resolve(arguments)?;
    let Some(password) = given_password(arguments)?.filter(|it| LoginKey::is_password(it)) else {
        return Ok(None);
    };
    let key = LoginKey::of(&password).context("the password of the login is incomplete or mistyped")?;
    let tls = arguments.tls.as_ref().map(connector).transpose()?;
    Ok(Some(LoginDialer { key: Arc::new(key), tls }))
}

fn given_password(arguments: &ConnectionArguments) -> anyhow::Result<Option<Vec<u8>>> {
    let Some(file) = &arguments.password_file else {
        let variable = std::env::var_os("RIVERMARK_PASSWORD").filter(|given| !given.is_empty());
        let given =
            arguments.password.clone().map(String::into_bytes).or(variable.map(OsStringExt::into_vec));
        if given.is_some() {
            return Ok(given);
        }
        let read = rivermark_input::password::read_file_of_variable().map_err(anyhow::Error::msg)?;
        return Ok(read.map(String::into_bytes));
    };
    Ok(Some(
        rivermark_input::password::read_file("--password-file", file).map_err(anyhow::Error::msg)?.into(),
    ))
}

fn read_pem<T>(file: &Path, parse: fn(&[u8]) -> std::io::Result<T>) -> anyhow::Result<T> {
    let parsed = std::fs::read(file).and_then(|contents| parse(&contents));
    parsed.with_context(|| format!("cannot read the PEM file {}", file.display()))
}

fn connector(files: &TlsFiles) -> anyhow::Result<TlsConnector> {
    let certificates = |file: &Path| read_pem(file, pem::certificates);
    let trusted = match &files.cacert {
        Some(file) => certificates(file)?,
        None => rustls_native_certs::load_native_certs().certs,
    };
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(trusted);
    ensure!(!roots.is_empty(), "no CA certificates found: specify a PEM file with --cacert");
    #[expect(deprecated, reason = "nodes use the same provider")]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let builder = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots);
    let config = match (&files.cert, &files.key) {
        (Some(cert), Some(key)) => {
            let key = read_pem(key, pem::private_key)?;
            builder
                .with_client_auth_cert(certificates(cert)?, key)
                .context("--cert and --key do not match")?
        }
        _ => builder.with_no_client_auth(),
    };
    Ok(Arc::new(config).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_route_is_not_reported_as_a_missing_stream() {
        assert!(matches!(failure(StatusCode::NOT_FOUND, b""), Failure::Refused(_)));
        let of_earlier_release = br#"{"error":"there is no route /v1/policy"}"#;
        assert!(matches!(failure(StatusCode::NOT_FOUND, of_earlier_release), Failure::Refused(_)));
        assert!(matches!(
            failure(StatusCode::NOT_FOUND, br#"{"error":"no such stream"}"#),
            Failure::Missing(_)
        ));
    }
}
