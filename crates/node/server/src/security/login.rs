//! The handshake of a named login on the RPC port.
//!
//! The tool sends a magic string. The node says whether TLS follows, and then sends a nonce. The tool responds with its public key
//! and its signature of both, and the node with its verdict. The password is the seed of that Ed25519 key, and never leaves the tool.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use ring::signature::{ED25519, ED25519_PUBLIC_KEY_LEN, Ed25519KeyPair, KeyPair, UnparsedPublicKey};
use rivermark_cluster::Topology;
use rivermark_cluster::logins::LoginRole;
use rivermark_raft::{Connection, Dialer, Guest, TcpDialer};
use rustls::ServerConfig;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::tls::server_name;

/// No other protocol of the port begins with its first byte.
pub const MAGIC: [u8; 24] = *b"LOGIN TO RIVERMARK NODE\n";
pub const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
const PASSWORD_PREFIX: &str = "rivermark-login-";
const SEED_BYTES: usize = 32;
const NONCE_BYTES: usize = 32;
const SIGNATURE_BYTES: usize = 64;

const PLAIN: u8 = b'P';
const TLS: u8 = b'T';

const REFUSED: u8 = 0;
const UNCHECKED: u8 = 1;
const BACKUP: u8 = 2;
const OPERATOR: u8 = 3;

/// What a tool knows of its login.
pub struct LoginKey(Ed25519KeyPair);

impl LoginKey {
    pub fn generate_password() -> String {
        let seed: [u8; SEED_BYTES] = rand::random();
        seed.iter().fold(PASSWORD_PREFIX.to_owned(), |text, byte| text + &format!("{byte:02x}"))
    }

    /// Whether this is meant as the password of a login, and not as that of an ACL user.
    pub fn is_password(text: &[u8]) -> bool {
        text.trim_ascii().starts_with(PASSWORD_PREFIX.as_bytes())
    }

    /// `None` if the password is malformed.
    pub fn of(password: &[u8]) -> Option<Self> {
        let digits = password.trim_ascii().strip_prefix(PASSWORD_PREFIX.as_bytes())?;
        let byte = |pair: &[u8]| u8::from_str_radix(str::from_utf8(pair).ok()?, 16).ok();
        let seed: Vec<u8> = digits.chunks(2).map(byte).collect::<Option<_>>()?;
        Ed25519KeyPair::from_seed_unchecked(&seed).ok().filter(|_| digits.len() == 2 * SEED_BYTES).map(Self)
    }

    pub fn public_key(&self) -> &[u8] {
        self.0.public_key().as_ref()
    }
}

/// Connects to nodes as a login.
#[derive(Clone)]
pub struct LoginDialer {
    pub key: Arc<LoginKey>,
    pub tls: Option<TlsConnector>,
}

impl LoginDialer {
    /// Returns the role too, unless the node has not joined a cluster yet.
    ///
    /// # Errors
    /// The node refuses the login, or does not know this handshake.
    pub async fn log_in(
        &self,
        address: &str,
        connection: Connection,
    ) -> io::Result<(Connection, Option<LoginRole>)> {
        timeout(HANDSHAKE_TIMEOUT, self.handshake(address, connection)).await?
    }

    async fn handshake(
        &self,
        address: &str,
        mut connection: Connection,
    ) -> io::Result<(Connection, Option<LoginRole>)> {
        send(&mut connection, &MAGIC).await?;
        let transport = connection.read_u8().await.unwrap_or_default();
        match (transport, &self.tls) {
            (TLS, Some(tls)) => connection = Box::new(tls.connect(server_name(address)?, connection).await?),
            (PLAIN, None) => {}
            (TLS, None) => {
                return Err(denied("its RPC port has TLS: name the certificate authority with --cacert"));
            }
            (PLAIN, Some(_)) => {
                return Err(denied("its RPC port has no TLS: leave out --cacert, or turn on `tls-cluster`"));
            }
            _ => {
                return Err(denied(
                    "it runs a release without logins: upgrade it, or use the cluster secret",
                ));
            }
        }
        let mut nonce = [0; NONCE_BYTES];
        connection.read_exact(&mut nonce).await?;
        let signature = self.key.0.sign(&signed(transport, &nonce));
        send(&mut connection, &[self.key.public_key(), signature.as_ref()].concat()).await?;
        let role = match connection.read_u8().await? {
            UNCHECKED => None,
            BACKUP => Some(LoginRole::Backup),
            OPERATOR => Some(LoginRole::Operator),
            _ => {
                return Err(denied(
                    "no login has this password. It may have been changed or deleted: see `rivermark logins list`",
                ));
            }
        };
        Ok((connection, role))
    }
}

impl Dialer for LoginDialer {
    fn connect(&self, address: String) -> BoxFuture<'static, io::Result<Connection>> {
        TcpDialer.connect(address)
    }

    fn secure(&self, address: String, connection: Connection) -> BoxFuture<'static, io::Result<Connection>> {
        let dialer = self.clone();
        Box::pin(async move { Ok(dialer.log_in(&address, connection).await?.0) })
    }
}

/// The node's side of the handshake.
///
/// # Errors
/// The caller has not proved that it has a login.
pub async fn accept(
    mut connection: Connection,
    tls: Option<Arc<ServerConfig>>,
    topology: &Topology,
) -> io::Result<(Connection, Guest)> {
    let mut magic = [0; MAGIC.len()];
    connection.read_exact(&mut magic).await?;
    if magic != MAGIC {
        return Err(io::ErrorKind::InvalidData.into());
    }
    let transport = if tls.is_some() { TLS } else { PLAIN };
    send(&mut connection, &[transport]).await?;
    if let Some(config) = tls {
        connection = Box::new(TlsAcceptor::from(config).accept(connection).await?);
    }
    let nonce: [u8; NONCE_BYTES] = rand::random();
    send(&mut connection, &nonce).await?;
    let mut proof = [0; ED25519_PUBLIC_KEY_LEN + SIGNATURE_BYTES];
    connection.read_exact(&mut proof).await?;
    let (key, signature) = proof.split_at(ED25519_PUBLIC_KEY_LEN);
    let is_signed =
        UnparsedPublicKey::new(&ED25519, key).verify(&signed(transport, &nonce), signature).is_ok();
    let (verdict, guest) = match topology.logins().iter().find(|login| is_signed && login.public_key == key) {
        Some(login) if login.role == LoginRole::Backup => (BACKUP, Some(Guest::Login(login.clone()))),
        Some(login) => (OPERATOR, Some(Guest::Login(login.clone()))),
        None if topology.cluster_id().is_none() => (UNCHECKED, Some(Guest::Unchecked)),
        None => (REFUSED, None),
    };
    send(&mut connection, &[verdict]).await?;
    Ok((connection, guest.ok_or_else(|| denied("no login has this password"))?))
}

/// With the transport in it, a signature that was obtained without TLS is of no use at a node that has TLS.
fn signed(transport: u8, nonce: &[u8]) -> Vec<u8> {
    [&MAGIC[..], &[transport], nonce].concat()
}

async fn send(connection: &mut Connection, bytes: &[u8]) -> io::Result<()> {
    connection.write_all(bytes).await?;
    connection.flush().await
}

fn denied(reason: &str) -> io::Error {
    io::Error::new(io::ErrorKind::PermissionDenied, reason)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_is_read_with_white_space_but_not_if_it_is_cut() {
        let password = LoginKey::generate_password();
        let key = |text: &str| LoginKey::of(text.as_bytes()).map(|key| key.public_key().to_vec());
        assert!(key(&password).is_some());
        assert_eq!(key(&format!(" {password}\r\n")), key(&password));
        assert_ne!(key(&LoginKey::generate_password()), key(&password));
        for length in 0..password.len() {
            assert_eq!(key(&password[..length]), None);
        }
    }
}
