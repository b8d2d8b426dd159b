//! The secret of the cluster. Nodes prove to each other that they know it before they send anything else.
//!
//! The connecting side sends a mark and receives a number. It answers with a number of its own and, for each
//! secret that it knows, a keyed hash of both. The other side answers with such a hash too. Listening to this
//! does not reveal the secret, and repeating it later proves nothing. What follows is neither encrypted nor
//! signed; that is what TLS is for.

use std::collections::BTreeMap;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use anyhow::{Context as _, anyhow, ensure};
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use ring::hmac::{self, HMAC_SHA256, Key};
use rivermark_config::Config;
use rivermark_config::secret::{SECRETS_MAX, check, secrets};
use rivermark_input::text_file::{self, BYTE_ORDER_MARK};
use rivermark_raft::{Connection, Dialer};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::time::{Instant, timeout};
use tonic::transport::server::Connected;

const MARK: [u8; 8] = *b"RVMKNODE";
const NUMBER_BYTES: usize = 16;
const HASH_BYTES: usize = 32;
/// The time for each side's part.
const PATIENCE: Duration = Duration::from_secs(5);
/// How long a node that knows no secret is contacted without one, where that is allowed.
const WITHOUT_FOR: Duration = Duration::from_secs(10);

/// The secrets that a node knows.
pub struct ClusterSecret {
    /// Only the first [`SECRETS_MAX`] are shown to other nodes, which would refuse more.
    keys: Vec<Key>,
    console_key: Vec<u8>,
    /// Whether nodes without a proof are accepted too.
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
                .with_context(|| format!("reading cluster-secret-file {}", file.display()))?;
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

    /// Returns `None` without a secret. The text may have several secrets, separated by blanks, and each of them is valid.
    ///
    /// Earlier releases took a byte order mark for a part of the secret. Such a secret is valid with and without the mark, so
    /// that nodes of those releases get in during an upgrade.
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
    async fn introduce(&self, stream: &mut (impl AsyncRead + AsyncWrite + Unpin)) -> io::Result<()> {
        stream.write_all(&MARK).await?;
        stream.flush().await?;
        let mut numbers = [0; 2 * NUMBER_BYTES];
        stream.read_exact(&mut numbers[..NUMBER_BYTES]).await?;
        let own: [u8; NUMBER_BYTES] = rand::random();
        numbers[NUMBER_BYTES..].copy_from_slice(&own);
        let mut proof = own.to_vec();
        let shown = &self.keys[..self.keys.len().min(SECRETS_MAX)];
        proof.push(u8::try_from(shown.len()).expect("there are few"));
        shown.iter().for_each(|key| proof.extend_from_slice(hash(key, b"dials", &numbers).as_ref()));
        stream.write_all(&proof).await?;
        stream.flush().await?;
        let mut answer = [0; HASH_BYTES];
        stream.read_exact(&mut answer).await?;
        let knows = |key: &Key| hmac::verify(key, &signed(b"answers", &numbers), &answer).is_ok();
        if self.keys.iter().any(knows) { Ok(()) } else { Err(unknown("has another cluster-secret")) }
    }

    /// # Errors
    /// The other side did not prove that it knows the secret.
    async fn receive<S: AsyncRead + AsyncWrite + Unpin>(&self, mut stream: S) -> io::Result<Introduced<S>> {
        let mut mark = [0; MARK.len()];
        stream.read_exact(&mut mark).await?;
        if mark != MARK {
            if self.is_optional {
                return Ok(Introduced { said: mark.to_vec(), stream });
            }
            return Err(unknown("shows no cluster-secret"));
        }
        let mut numbers = [0; 2 * NUMBER_BYTES];
        numbers[..NUMBER_BYTES].copy_from_slice(&rand::random::<[u8; NUMBER_BYTES]>());
        stream.write_all(&numbers[..NUMBER_BYTES]).await?;
        stream.flush().await?;
        stream.read_exact(&mut numbers[NUMBER_BYTES..]).await?;
        let count = usize::from(stream.read_u8().await?);
        if count > SECRETS_MAX {
            return Err(unknown("shows too many secrets"));
        }
        let mut hashes = vec![0; count * HASH_BYTES];
        stream.read_exact(&mut hashes).await?;
        let message = signed(b"dials", &numbers);
        let is_shown = |key: &&Key| {
            hashes.chunks_exact(HASH_BYTES).any(|shown| hmac::verify(key, &message, shown).is_ok())
        };
        let key = self.keys.iter().find(is_shown).ok_or_else(|| unknown("has another cluster-secret"))?;
        stream.write_all(hash(key, b"answers", &numbers).as_ref()).await?;
        stream.flush().await?;
        Ok(Introduced { said: Vec::new(), stream })
    }

    /// Returns the connection of a node that has proved itself. `None` if it did not; the log has the reason.
    pub async fn admit<S: AsyncRead + AsyncWrite + Unpin>(&self, stream: S) -> Option<Introduced<S>> {
        match timeout(PATIENCE, self.receive(stream)).await {
            Ok(Ok(introduced)) => Some(introduced),
            Ok(Err(error)) if error.kind() == io::ErrorKind::PermissionDenied => {
                tracing::warn!(%error, "refused a connection to the port of the nodes");
                None
            }
            Ok(Err(_)) | Err(_) => None,
        }
    }
}

fn unknown(what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::PermissionDenied, format!("the other side {what}"))
}

/// The two sides hash different bytes, so that a proof cannot be sent back as one.
fn signed(side: &[u8], numbers: &[u8]) -> Vec<u8> {
    [side, numbers].concat()
}

fn hash(key: &Key, side: &[u8], numbers: &[u8]) -> hmac::Tag {
    hmac::sign(key, &signed(side, numbers))
}

/// Connects like another dialer, and then proves that it knows the secret.
pub struct SecretDialer {
    inner: Arc<dyn Dialer>,
    secret: Arc<ClusterSecret>,
    /// The nodes that know no secret yet, and since when.
    without: Arc<Mutex<BTreeMap<String, Instant>>>,
}

impl SecretDialer {
    /// Uses the connections of `inner`.
    pub fn new(inner: Arc<dyn Dialer>, secret: Arc<ClusterSecret>) -> Self {
        Self { inner, secret, without: Arc::default() }
    }
}

impl Dialer for SecretDialer {
    fn connect(&self, address: String) -> BoxFuture<'static, io::Result<Connection>> {
        self.inner.connect(address)
    }

    fn secure(&self, address: String, connection: Connection) -> BoxFuture<'static, io::Result<Connection>> {
        let (secret, without) = (Arc::clone(&self.secret), Arc::clone(&self.without));
        let secured = self.inner.secure(address.clone(), connection);
        Box::pin(async move {
            let mut connection = secured.await?;
            if without.lock().get(&address).is_some_and(|since| since.elapsed() < WITHOUT_FOR) {
                return Ok(connection);
            }
            let introduced = match timeout(PATIENCE, secret.introduce(&mut connection)).await {
                Ok(introduced) => introduced,
                Err(_) => Err(io::ErrorKind::TimedOut.into()),
            };
            if introduced.is_err() && secret.is_optional {
                // The next attempt is made without the secret.
                without.lock().insert(address, Instant::now());
            }
            introduced.map(|()| connection)
        })
    }

    fn sends_pings(&self) -> bool {
        self.inner.sends_pings()
    }

    fn notices_silence(&self) -> bool {
        self.inner.notices_silence()
    }
}

/// A connection of which the first bytes may have been read already.
pub struct Introduced<S> {
    said: Vec<u8>,
    stream: S,
}

impl<S: AsyncRead + Unpin> AsyncRead for Introduced<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.said.is_empty() {
            return Pin::new(&mut self.stream).poll_read(context, buffer);
        }
        let length = self.said.len().min(buffer.remaining());
        buffer.put_slice(&self.said[..length]);
        self.said.drain(..length);
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Introduced<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        pieces: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, pieces)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

impl<S: Connected> Connected for Introduced<S> {
    type ConnectInfo = S::ConnectInfo;

    fn connect_info(&self) -> Self::ConnectInfo {
        self.stream.connect_info()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIRST: &str = "a-first-long-secret";
    const OLD_AND_NEW: &str = "0123456789abcdef fedcba9876543210";

    /// Whether a node that knows this gets in at one that knows that, and believes it.
    async fn meet(dials: &str, answers: &str) -> (bool, bool) {
        let secret = |text| ClusterSecret::new(text, false).expect("a secret");
        let (mut near, far) = tokio::io::duplex(1024);
        let (dials, answers) = (secret(dials), secret(answers));
        tokio::join!(async { dials.introduce(&mut near).await.is_ok() }, async {
            // Dropped if it is refused, as a connection is.
            answers.receive(far).await.is_ok()
        })
    }

    #[tokio::test]
    async fn only_who_knows_a_secret_gets_in() {
        assert_eq!(meet(FIRST, FIRST).await, (true, true));
        assert_eq!(meet(FIRST, "another-one-as-long").await, (false, false));
        for one in ["0123456789abcdef", "fedcba9876543210"] {
            assert_eq!(meet(one, OLD_AND_NEW).await, (true, true), "{one}");
            assert_eq!(meet(OLD_AND_NEW, one).await, (true, true), "{one}");
        }
    }

    #[tokio::test]
    async fn a_byte_order_mark_makes_no_other_secret() {
        let marked = format!("\u{feff}{FIRST}\r\n");
        for other in [FIRST, &marked, &format!("\u{feff}\n{FIRST}")] {
            assert_eq!(
                (meet(&marked, other).await, meet(other, &marked).await),
                ((true, true), (true, true))
            );
        }
        assert_eq!(meet(&marked, "\u{feff}another-one-as-long").await, (false, false));
        assert_eq!(meet("\u{feff} another-one-as-long", &format!("\u{feff} {FIRST}")).await, (false, false));
        let console_key = |text| ClusterSecret::new(text, false).expect("a secret").console_key();
        assert_eq!(console_key(&marked), console_key(FIRST));
    }

    #[tokio::test]
    async fn a_node_that_takes_the_mark_for_a_part_of_the_secret_gets_in() {
        let marked = format!("\u{feff}{FIRST}");
        let keys = vec![Key::new(HMAC_SHA256, marked.as_bytes())];
        let earlier = ClusterSecret { keys, console_key: Vec::new(), is_optional: false };
        for text in [marked.clone(), format!("{marked} {OLD_AND_NEW} another-one-as-long")] {
            let upgraded = ClusterSecret::new(&text, false).expect("a secret");
            for (dials, answers) in [(&earlier, &*upgraded), (&*upgraded, &earlier)] {
                let (mut near, far) = tokio::io::duplex(1024);
                let (dialed, answered) = tokio::join!(dials.introduce(&mut near), answers.receive(far));
                assert!(dialed.is_ok() && answered.is_ok(), "{text}");
            }
        }
    }

    #[tokio::test]
    async fn who_says_nothing_of_a_secret_is_heard_only_where_that_is_allowed() {
        for is_optional in [true, false] {
            let (mut near, far) = tokio::io::duplex(1024);
            near.write_all(b"PRI * HTTP/2.0").await.expect("room");
            let secret = ClusterSecret::new(FIRST, is_optional).expect("a secret");
            let Some(mut introduced) = secret.admit(far).await else {
                assert!(!is_optional);
                continue;
            };
            let mut said = [0; 14];
            introduced.read_exact(&mut said).await.expect("all of it");
            assert_eq!((&said, is_optional), (b"PRI * HTTP/2.0", true));
        }
    }

    #[tokio::test]
    async fn a_proof_is_good_for_one_connection() {
        let secret = ClusterSecret::new(FIRST, false).expect("a secret");
        let (mut near, far) = tokio::io::duplex(1024);
        let heard = async {
            near.write_all(&MARK).await?;
            let mut number = [0; NUMBER_BYTES];
            near.read_exact(&mut number).await?;
            // What another connection's numbers were hashed to.
            let mut proof = vec![7; NUMBER_BYTES];
            proof.push(1);
            proof.extend_from_slice(hash(&secret.keys[0], b"dials", &[7; 2 * NUMBER_BYTES]).as_ref());
            near.write_all(&proof).await
        };
        let (sent, received) = tokio::join!(heard, secret.receive(far));
        assert!(sent.is_ok() && received.is_err());
    }
}
