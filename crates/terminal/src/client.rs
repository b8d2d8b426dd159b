//! Asks a node's HTTP port as a user, with or without TLS.

use std::io::{IsTerminal, stdin, stdout};
use std::os::unix::ffi::OsStringExt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, anyhow, ensure};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use hyper::http::uri::Authority;
use hyper::{StatusCode, Uri};
use rivermark_output::printable;
use rivermark_survey::{GroupColumn, ListRequest, Refusal};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use serde::de::DeserializeOwned;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

use crate::arguments::{Source, TlsFiles};
use crate::http_get::get_as;

pub const NO_NODE: &str =
    "no node answers there; --address takes a node's HTTP address, by default port 8379";
const PORT_DEFAULT: u16 = 8379;
const ANSWER_MAX: Duration = Duration::from_secs(30);

/// Where a node listens, according to its configuration file.
pub struct Endpoint {
    pub address: String,
    pub tls: Option<TlsFiles>,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum Failure {
    /// The stream or the group does not exist.
    #[error("{0}")]
    Missing(String),
    #[error(
        "{0}. Name the user with --user, and give the password in RIVERMARK_PASSWORD or with --password-file"
    )]
    Login(String),
    #[error("{0}")]
    Refused(String),
    /// Asking again may help.
    #[error("{0}")]
    Unavailable(String),
}

pub(crate) struct Client {
    address: Authority,
    /// What a proxy wants before the routes.
    prefix: String,
    tls: Option<TlsConnector>,
    authorization: Option<String>,
}

impl Client {
    /// Prompts for a password if one is needed and a person is there to type it.
    pub(crate) async fn log_in(source: &Source, configured: Option<Endpoint>) -> anyhow::Result<Self> {
        let configured = configured.unwrap_or(Endpoint { address: "127.0.0.1".to_owned(), tls: None });
        let (scheme_is_tls, address, prefix) =
            parse_address(source.address.as_ref().unwrap_or(&configured.address))?;
        let uses_tls = source.tls.is_some() || scheme_is_tls.unwrap_or(configured.tls.is_some());
        let files = source.tls.clone().or(configured.tls).unwrap_or_default();
        let tls = uses_tls.then(|| connector(&files)).transpose()?;
        let mut client = Self { address, prefix, tls, authorization: None };

        let user = source.user.as_deref().unwrap_or("default");
        let mut password = given_password(source)?;
        let may_prompt = password.is_none() && stdin().is_terminal() && stdout().is_terminal();
        if may_prompt && (source.user.is_some() || client.needs_login().await?) {
            password = Some(rpassword::prompt_password(format!("Password of {user}: "))?.into_bytes());
        }
        if password.is_some() || source.user.is_some() {
            let login = [user.as_bytes(), b":", &password.unwrap_or_default()].concat();
            client.authorization = Some(format!("Basic {}", BASE64_STANDARD.encode(login)));
        }
        Ok(client)
    }

    async fn needs_login(&self) -> Result<bool, Failure> {
        match self.get(&ListRequest::<GroupColumn> { limit: 0, ..ListRequest::default() }.path()).await {
            Err(failure @ Failure::Unavailable(_)) => Err(failure),
            answer => Ok(matches!(answer, Err(Failure::Login(_)))),
        }
    }

    pub(crate) async fn ask<T: DeserializeOwned>(&self, path: &str) -> anyhow::Result<T> {
        let body = self.get(path).await?;
        serde_json::from_slice(&body)
            .with_context(|| format!("{} does not answer like a Rivermark node", self.address))
    }

    pub(crate) async fn get(&self, path: &str) -> Result<Bytes, Failure> {
        let silence = |_| Err(anyhow!("no answer within {} s", ANSWER_MAX.as_secs()));
        match timeout(ANSWER_MAX, self.exchange(path)).await.unwrap_or_else(silence) {
            Ok((StatusCode::OK, body)) => Ok(body),
            Ok((status, body)) => Err(failure(status, &body)),
            Err(error) => Err(Failure::Unavailable(format!("{}: {error:#}", self.address))),
        }
    }

    async fn exchange(&self, path: &str) -> anyhow::Result<(StatusCode, Bytes)> {
        let (address, login) = (self.address.as_str(), self.authorization.as_deref());
        let path = format!("{}{path}", self.prefix);
        let stream = rivermark_dial::resolve(address).await?.connect().await.context(NO_NODE)?;
        let Some(tls) = &self.tls else {
            return get_as(login, stream, address, &path).await.context(NO_NODE);
        };
        let name = ServerName::try_from(self.address.host().trim_matches(['[', ']']).to_owned())?;
        let advice =
            "TLS failed; the node needs a certificate for this host, signed by the authority in --cacert";
        let stream = tls.connect(name, stream).await.context(advice)?;
        get_as(login, stream, address, &path)
            .await
            .context("the node broke off; it may want --cert and --key")
    }
}

fn failure(status: StatusCode, body: &[u8]) -> Failure {
    let reason = serde_json::from_slice(body).map(|Refusal { error }| printable(error.as_bytes()));
    match (status, reason) {
        (StatusCode::NOT_FOUND, Ok(reason)) => Failure::Missing(reason),
        (StatusCode::NOT_FOUND, Err(_)) => Failure::Refused(
            "nothing shows streams at this address: check it, or upgrade the node".to_owned(),
        ),
        (StatusCode::UNAUTHORIZED, Ok(reason)) => Failure::Login(reason.trim_end_matches('.').to_owned()),
        (_, reason) => {
            let reason = reason.unwrap_or_else(|_| format!("the node answered {status}"));
            if status.is_server_error() { Failure::Unavailable(reason) } else { Failure::Refused(reason) }
        }
    }
}

/// Returns whether the scheme asks for TLS if there is one, the host with its port, and the path.
fn parse_address(typed: &str) -> anyhow::Result<(Option<bool>, Authority, String)> {
    ensure!(!typed.contains('@'), "--address takes no login: use --user and RIVERMARK_PASSWORD");
    let invalid = || anyhow!("`{typed}` is not an HTTP address such as 10.0.0.2:8379 or https://node-1:8379");
    let (is_tls, port_default, rest) = match typed.trim().split_once("://") {
        None => (None, PORT_DEFAULT, typed.trim()),
        Some(("http", rest)) => (Some(false), 80, rest),
        Some(("https", rest)) => (Some(true), 443, rest),
        Some(_) => return Err(invalid()),
    };
    let uri: Uri = format!("http://{rest}").parse().map_err(|_| invalid())?;
    let address = match uri.authority() {
        Some(given) if given.port().is_some() => given.clone(),
        Some(given) if given.host() == given.as_str() => format!("{given}:{port_default}").parse()?,
        _ => return Err(invalid()),
    };
    Ok((is_tls, address, uri.path().trim_end_matches('/').to_owned()))
}

fn given_password(source: &Source) -> anyhow::Result<Option<Vec<u8>>> {
    let Some(file) = &source.password_file else {
        return Ok(std::env::var_os("RIVERMARK_PASSWORD")
            .filter(|given| !given.is_empty())
            .map(OsStringExt::into_vec));
    };
    let text = std::fs::read_to_string(file)
        .with_context(|| format!("reading --password-file {}", file.display()))?;
    Ok(Some(text.trim_start_matches('\u{feff}').lines().next().unwrap_or_default().into()))
}

fn connector(files: &TlsFiles) -> anyhow::Result<TlsConnector> {
    let reading = |file: &Path| format!("reading the PEM file {}", file.display());
    let certificates = |file: &Path| -> anyhow::Result<Vec<_>> {
        CertificateDer::pem_file_iter(file).and_then(Iterator::collect).with_context(|| reading(file))
    };
    let trusted = match &files.cacert {
        Some(file) => certificates(file)?,
        None => rustls_native_certs::load_native_certs().certs,
    };
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(trusted);
    ensure!(!roots.is_empty(), "found no certificate authority: name its PEM file with --cacert");
    #[expect(deprecated, reason = "nodes use the same provider")]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let builder = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots);
    let config = match (&files.cert, &files.key) {
        (Some(cert), Some(key)) => {
            let key = PrivateKeyDer::from_pem_file(key).with_context(|| reading(key))?;
            builder.with_client_auth_cert(certificates(cert)?, key).context("--cert and --key do not fit")?
        }
        _ => builder.with_no_client_auth(),
    };
    Ok(Arc::new(config).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_may_be_typed_or_pasted_from_a_browser() {
        for (typed, is_tls, address, prefix) in [
            ("node-1", None, "node-1:8379", ""),
            (" [::1]:9000", None, "[::1]:9000", ""),
            ("http://localhost:8380/", Some(false), "localhost:8380", ""),
            ("https://proxy/rivermark/", Some(true), "proxy:443", "/rivermark"),
        ] {
            assert_eq!(parse_address(typed).unwrap(), (is_tls, address.parse().unwrap(), prefix.to_owned()));
        }
        for typed in ["", "redis://node-1", "node-1:99999", "node 1", "http://ann:secret@node-1"] {
            assert!(!parse_address(typed).expect_err(typed).to_string().contains("secret"));
        }
    }

    #[test]
    fn a_node_without_the_route_does_not_pass_for_a_missing_stream() {
        assert!(matches!(failure(StatusCode::NOT_FOUND, b""), Failure::Refused(_)));
        assert!(matches!(
            failure(StatusCode::NOT_FOUND, br#"{"error":"no such stream"}"#),
            Failure::Missing(_)
        ));
    }
}
