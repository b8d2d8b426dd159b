//! The secret of the cluster. Nodes prove to each other that they know it before they send anything else.
//!
//! The connecting side sends a magic string and receives a nonce. It responds with a nonce of its own and, for each
//! secret that it knows, an HMAC of both. The other side responds with such an HMAC too. Eavesdropping does not reveal
//! the secret, and a replay proves nothing. The traffic that follows is neither encrypted nor signed; that is what TLS
//! is for.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, anyhow, ensure};
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use ring::hmac::{self, HMAC_SHA256, Key};
use rivermark_config::Config;
use rivermark_config::secret::{SECRETS_MAX, check, secrets};
use rivermark_input::text_file::{self, BYTE_ORDER_MARK};
use rivermark_mux::Prefixed;
use rivermark_raft::{Connection, Dialer};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::{Instant, timeout};

const MAGIC: [u8; 8] = *b"RVMKNODE";
const NONCE_BYTES: usize = 16;
const HASH_BYTES: usize = 32;
/// The timeout for each side of the handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a node that has no secret is contacted without one, where that is allowed.
const FALLBACK_DURATION: Duration = Duration::from_secs(10);

/// The secrets that a node knows.
pub struct ClusterSecret {
    /// Only the first [`SECRETS_MAX`] are offered to other nodes, which would refuse more.
    keys: Vec<Key>,
    console_key: Vec<u8>,
    /// Whether unauthenticated nodes are accepted too.
    is_optional: bool,
}

impl ClusterSecret {
    /// Reads the secret that the configuration names.
    ///
    /// # Errors
    /// The file cannot be read, or contains no valid secret.
    pub fn of(config: &Config) -> anyhow::Result<Option<Arc<Self>>> {
        let file = &config.cluster_secret_file;
        let text = if file.as_os_str().is_empty() {
            config.cluster_secret.reveal().unwrap_or_default().to_owned()
        } else {
            let text = text_file::read_with_mark(file)
                .with_context(|| format!("cannot read cluster-secret-file {}", file.display()))?;
            ensure!(secrets(&text).next().is_some(), "cluster-secret-file {} is empty", file.display());
            check(&text).map_err(|reason| anyhow!("cluster-secret-file {}: {reason}", file.display()))?;
            text
        };
        Ok(Self::new(&text, config.cluster_secret_optional))
    }

    /// The key that signs logins to the console. It does not reveal the secret.
    pub fn console_key(&self) -> Vec<u8> {
        self.console_key.clone()
    }

    /// Returns `None` without a secret. The text may have several secrets, separated by whitespace, and each of them is
    /// valid.
    ///
    /// Earlier releases treated a byte order mark as part of the secret. Such a secret is valid with and without the
    /// mark, so that nodes of those releases can connect during an upgrade.
    fn new(text: &str, is_optional: bool) -> Option<Arc<Self>> {
        let key = |secret: &str| Key::new(HMAC_SHA256, secret.as_bytes());
        let unmarked = secrets(text).filter_map(|secret| secret.strip_prefix(BYTE_ORDER_MARK));
        let first = key(secrets(text).next()?.trim_start_matches(BYTE_ORDER_MARK));
        let console_key = hash(&first, b"console", &[]).as_ref().to_vec();
        Some(Arc::new(Self {
            keys: secrets(text).chain(unmarked).map(key).collect(),
            console_key,
            is_optional,
        }))
    }

    /// # Errors
    /// The other side does not know the secret, or does not speak this protocol.
    async fn authenticate(&self, stream: &mut (impl AsyncRead + AsyncWrite + Unpin)) -> io::Result<()> {
        stream.write_all(&MAGIC).await?;
        stream.flush().await?;
        let mut nonces = [0; 2 * NONCE_BYTES];
        stream.read_exact(&mut nonces[..NONCE_BYTES]).await?;
        let own: [u8; NONCE_BYTES] = rand::random();
        nonces[NONCE_BYTES..].copy_from_slice(&own);
        let mut proof = own.to_vec();
        let shown = &self.keys[..self.keys.len().min(SECRETS_MAX)];
        proof.push(u8::try_from(shown.len()).expect("there are few"));
        for key in shown {
            proof.extend_from_slice(hash(key, b"dials", &nonces).as_ref());
        }
        stream.write_all(&proof).await?;
        stream.flush().await?;
        let mut answer = [0; HASH_BYTES];
        stream.read_exact(&mut answer).await?;
        let knows = |key: &Key| hmac::verify(key, &signed(b"answers", &nonces), &answer).is_ok();
        if self.keys.iter().any(knows) { Ok(()) } else { Err(denied("has a different cluster-secret")) }
    }

    /// # Errors
    /// The other side did not prove that it knows the secret.
    async fn receive<S: AsyncRead + AsyncWrite + Unpin>(&self, mut stream: S) -> io::Result<Prefixed<S>> {
        let mut magic = [0; MAGIC.len()];
        stream.read_exact(&mut magic).await?;
        if magic != MAGIC {
            if self.is_optional {
                return Ok(Prefixed::new(magic.to_vec(), stream));
            }
            return Err(denied("did not authenticate with a cluster-secret"));
        }
        let mut nonces = [0; 2 * NONCE_BYTES];
        nonces[..NONCE_BYTES].copy_from_slice(&rand::random::<[u8; NONCE_BYTES]>());
        stream.write_all(&nonces[..NONCE_BYTES]).await?;
        stream.flush().await?;
        stream.read_exact(&mut nonces[NONCE_BYTES..]).await?;
        let count = usize::from(stream.read_u8().await?);
        if count > SECRETS_MAX {
            return Err(denied("offered too many cluster secrets"));
        }
        let mut hashes = vec![0; count * HASH_BYTES];
        stream.read_exact(&mut hashes).await?;
        let message = signed(b"dials", &nonces);
        let is_shown = |key: &&Key| {
            hashes.as_chunks::<HASH_BYTES>().0.iter().any(|shown| hmac::verify(key, &message, shown).is_ok())
        };
        let key = self.keys.iter().find(is_shown).ok_or_else(|| denied("has a different cluster-secret"))?;
        stream.write_all(hash(key, b"answers", &nonces).as_ref()).await?;
        stream.flush().await?;
        Ok(Prefixed::new(Vec::new(), stream))
    }

    /// Returns the connection of a node that has authenticated. `None` if it did not; the log has the reason.
    pub async fn admit<S: AsyncRead + AsyncWrite + Unpin>(&self, stream: S) -> Option<Prefixed<S>> {
        match timeout(HANDSHAKE_TIMEOUT, self.receive(stream)).await {
            Ok(Ok(authenticated)) => Some(authenticated),
            Ok(Err(error)) if error.kind() == io::ErrorKind::PermissionDenied => {
                tracing::warn!(%error, "rejected an unauthenticated connection to the RPC port");
                None
            }
            Ok(Err(_)) | Err(_) => None,
        }
    }
}

fn denied(what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::PermissionDenied, format!("the peer {what}"))
}

/// The two sides hash different bytes, which prevents reflection attacks.
fn signed(side: &[u8], nonces: &[u8]) -> Vec<u8> {
    [side, nonces].concat()
}

fn hash(key: &Key, side: &[u8], nonces: &[u8]) -> hmac::Tag {
    hmac::sign(key, &signed(side, nonces))
}

/// Wraps another dialer, and authenticates its connections with the secret.
pub struct SecretDialer {
    inner: Arc<dyn Dialer>,
    secret: Arc<ClusterSecret>,
    /// The nodes that have no secret yet, and since when.
    fallbacks: Arc<Mutex<BTreeMap<String, Instant>>>,
}

impl SecretDialer {
    /// Uses the connections of `inner`.
    pub fn new(inner: Arc<dyn Dialer>, secret: Arc<ClusterSecret>) -> Self {
        Self { inner, secret, fallbacks: Arc::default() }
    }
}

impl Dialer for SecretDialer {
    fn connect(&self, address: String) -> BoxFuture<'static, io::Result<Connection>> {
        self.inner.connect(address)
    }

    fn secure(&self, address: String, connection: Connection) -> BoxFuture<'static, io::Result<Connection>> {
        let secret = Arc::clone(&self.secret);
        let fallbacks = Arc::clone(&self.fallbacks);
        let secured = self.inner.secure(address.clone(), connection);
        Box::pin(async move {
            let mut connection = secured.await?;
            if fallbacks.lock().get(&address).is_some_and(|since| since.elapsed() < FALLBACK_DURATION) {
                return Ok(connection);
            }
            let authenticated = match timeout(HANDSHAKE_TIMEOUT, secret.authenticate(&mut connection)).await {
                Ok(authenticated) => authenticated,
                Err(_) => Err(io::ErrorKind::TimedOut.into()),
            };
            if authenticated.is_err() && secret.is_optional {
                // The next attempt is made without the secret.
                fallbacks.lock().insert(address, Instant::now());
            }
            authenticated.map(|()| connection)
        })
    }

    fn uses_name_service(&self) -> bool {
        self.inner.uses_name_service()
    }

    fn sends_pings(&self) -> bool {
        self.inner.sends_pings()
    }

    fn detects_stalls(&self) -> bool {
        self.inner.detects_stalls()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIRST: &str = "a-first-long-secret";
    const OLD_AND_NEW: &str = "0123456789abcdef fedcba9876543210";

    /// Whether the handshake succeeds on the dialing side and on the accepting side.
    async fn handshake(dials: &str, answers: &str) -> (bool, bool) {
        let secret = |text| ClusterSecret::new(text, false).expect("a secret");
        let (mut near, far) = tokio::io::duplex(1024);
        let dials = secret(dials);
        let answers = secret(answers);
        tokio::join!(async { dials.authenticate(&mut near).await.is_ok() }, async {
            // Dropped if it is refused, as a connection is.
            answers.receive(far).await.is_ok()
        })
    }

    #[tokio::test]
    async fn only_peers_that_know_a_secret_are_accepted() {
        assert_eq!(handshake(FIRST, FIRST).await, (true, true));
        assert_eq!(handshake(FIRST, "another-one-as-long").await, (false, false));
        for one in ["0123456789abcdef", "fedcba9876543210"] {
            assert_eq!(handshake(one, OLD_AND_NEW).await, (true, true), "{one}");
            assert_eq!(handshake(OLD_AND_NEW, one).await, (true, true), "{one}");
        }
    }

    #[tokio::test]
    async fn a_byte_order_mark_is_ignored() {
        let marked = format!("\u{feff}{FIRST}\r\n");
        for other in [FIRST, &marked, &format!("\u{feff}\n{FIRST}")] {
            assert_eq!(
                (handshake(&marked, other).await, handshake(other, &marked).await),
                ((true, true), (true, true))
            );
        }
        assert_eq!(handshake(&marked, "\u{feff}another-one-as-long").await, (false, false));
        assert_eq!(
            handshake("\u{feff} another-one-as-long", &format!("\u{feff} {FIRST}")).await,
            (false, false)
        );
        let console_key = |text| ClusterSecret::new(text, false).expect("a secret").console_key();
        assert_eq!(console_key(&marked), console_key(FIRST));
    }

    #[tokio::test]
    async fn a_node_that_includes_the_byte_order_mark_is_accepted() {
        let marked = format!("\u{feff}{FIRST}");
        let keys = vec![Key::new(HMAC_SHA256, marked.as_bytes())];
        let earlier = ClusterSecret { keys, console_key: Vec::new(), is_optional: false };
        for text in [marked.clone(), format!("{marked} {OLD_AND_NEW} another-one-as-long")] {
            let upgraded = ClusterSecret::new(&text, false).expect("a secret");
            for (dials, answers) in [(&earlier, &*upgraded), (&*upgraded, &earlier)] {
                let (mut near, far) = tokio::io::duplex(1024);
                let (dialed, answered) = tokio::join!(dials.authenticate(&mut near), answers.receive(far));
                assert!(dialed.is_ok() && answered.is_ok(), "{text}");
            }
        }
    }

    #[tokio::test]
    async fn unauthenticated_peers_are_accepted_only_if_the_secret_is_optional() {
        for is_optional in [true, false] {
            let (mut near, far) = tokio::io::duplex(1024);
            near.write_all(b"PRI * HTTP/2.0").await.expect("room");
            let secret = ClusterSecret::new(FIRST, is_optional).expect("a secret");
            let Some(mut authenticated) = secret.admit(far).await else {
                assert!(!is_optional);
                continue;
            };
            let mut prefix = [0; 14];
            authenticated.read_exact(&mut prefix).await.expect("all of it");
            assert_eq!((&prefix, is_optional), (b"PRI * HTTP/2.0", true));
        }
    }

    #[tokio::test]
    async fn a_proof_cannot_be_replayed() {
        let secret = ClusterSecret::new(FIRST, false).expect("a secret");
        let (mut near, far) = tokio::io::duplex(1024);
        let replay = async {
            near.write_all(&MAGIC).await?;
            let mut nonce = [0; NONCE_BYTES];
            near.read_exact(&mut nonce).await?;
            // The HMAC of another connection's nonces.
            let mut proof = vec![7; NONCE_BYTES];
            proof.push(1);
            proof.extend_from_slice(hash(&secret.keys[0], b"dials", &[7; 2 * NONCE_BYTES]).as_ref());
            near.write_all(&proof).await
        };
        let (sent, received) = tokio::join!(replay, secret.receive(far));
        assert!(sent.is_ok() && received.is_err());
    }
}
