//! MONITOR: streams the commands that this node's clients run to monitoring connections.
//!
//! Without monitors, a command costs one relaxed load here. A monitor's unread lines are limited to
//! [`MONITOR_BYTES_MAX`]. Beyond that its connection is closed, because commands must never wait for a monitor.

use std::fmt::{Display, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::BytesMut;
use parking_lot::Mutex;
use rivermark_protocol::Request;
use rivermark_protocol::commands::CommandSpec;
use rivermark_types::limits::{MONITOR_ARGUMENT_BYTES_MAX, MONITOR_ARGUMENTS_MAX, MONITOR_BYTES_MAX};
use tokio::sync::Notify;

use super::reply_budget::Share;
use crate::clients::Client;
use crate::process::clock::unix_time;

#[derive(Debug, Default)]
pub struct Monitors {
    watching: AtomicUsize,
    feeds: Mutex<Vec<Arc<Feed>>>,
}

/// The unread lines of one monitor.
#[derive(Debug)]
struct Feed {
    client: Arc<Client>,
    lines: Mutex<BytesMut>,
    share: Mutex<Share>,
    ready: Notify,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BroadcastResult {
    /// How many monitors were disconnected because they had too many unread lines.
    pub disconnected: u64,
}

impl Monitors {
    /// Whether there are monitors.
    pub fn any(&self) -> bool {
        self.watching.load(Ordering::Relaxed) > 0
    }

    pub fn watch(self: &Arc<Self>, client: &Arc<Client>) -> MonitorHandle {
        let feed = Arc::new(Feed {
            client: Arc::clone(client),
            lines: Mutex::default(),
            share: Mutex::new(client.budget.hold(0)),
            ready: Notify::new(),
        });
        let mut feeds = self.feeds.lock();
        feeds.push(Arc::clone(&feed));
        self.watching.store(feeds.len(), Ordering::Relaxed);
        MonitorHandle { feed, monitors: Arc::clone(self) }
    }

    /// Sends a command to all monitors.
    pub fn broadcast(
        &self,
        spec: &CommandSpec,
        request: &Request,
        peer: impl Display,
        database: u8,
    ) -> BroadcastResult {
        let line = line(spec, request, peer, database);
        let mut result = BroadcastResult::default();
        let mut feeds = self.feeds.lock();
        feeds.retain(|feed| {
            let fits = feed.push(&line);
            if !fits {
                feed.client.kill();
                result.disconnected += 1;
            }
            fits
        });
        self.watching.store(feeds.len(), Ordering::Relaxed);
        result
    }

    fn unregister(&self, feed: &Arc<Feed>) {
        let mut feeds = self.feeds.lock();
        feeds.retain(|other| !Arc::ptr_eq(other, feed));
        self.watching.store(feeds.len(), Ordering::Relaxed);
    }
}

impl Feed {
    fn count(&self, bytes: usize) {
        self.share.lock().resize(bytes);
        self.client.io_stats.set_monitor_bytes(bytes);
    }

    fn push(&self, line: &str) -> bool {
        let mut lines = self.lines.lock();
        if lines.len() + line.len() > MONITOR_BYTES_MAX {
            *lines = BytesMut::new();
            return false;
        }
        lines.extend_from_slice(line.as_bytes());
        self.count(lines.len());
        self.ready.notify_one();
        true
    }
}

/// A connection's registration as a monitor, which ends when this is dropped.
#[derive(Debug)]
pub struct MonitorHandle {
    feed: Arc<Feed>,
    monitors: Arc<Monitors>,
}

impl MonitorHandle {
    /// Resolves when there are lines to take.
    pub async fn ready(&self) {
        while self.feed.lines.lock().is_empty() {
            self.feed.ready.notified().await;
        }
    }

    /// Takes all buffered lines.
    pub fn take(&self) -> BytesMut {
        let mut lines = self.feed.lines.lock();
        self.feed.count(0);
        std::mem::take(&mut *lines)
    }
}

impl Drop for MonitorHandle {
    fn drop(&mut self) {
        self.monitors.unregister(&self.feed);
        self.feed.count(0);
    }
}

/// Writes `+<unix time> [<database> <address>] "<argument>" …`, as Redis does.
fn line(spec: &CommandSpec, request: &Request, peer: impl Display, database: u8) -> String {
    let (seconds, micros) = unix_time();
    let mut line = String::with_capacity(128);
    let _ = write!(line, "+{seconds}.{micros:06} [{database} {peer}]");
    for (index, argument) in request.iter().take(MONITOR_ARGUMENTS_MAX).enumerate() {
        line.push(' ');
        if spec.is_secret(request, index) {
            line.push_str("\"(redacted)\"");
            continue;
        }
        let shown = &argument[..argument.len().min(MONITOR_ARGUMENT_BYTES_MAX)];
        quote(&mut line, shown);
        if shown.len() < argument.len() {
            let _ = write!(line, "... ({} more bytes)", argument.len() - shown.len());
        }
    }
    let left = request.len().saturating_sub(MONITOR_ARGUMENTS_MAX);
    if left > 0 {
        let _ = write!(line, " ... ({left} more arguments)");
    }
    line.push_str("\r\n");
    line
}

fn quote(out: &mut String, bytes: &[u8]) {
    out.push('"');
    for byte in bytes {
        let _ = match byte {
            b'\\' | b'"' => write!(out, "\\{}", char::from(*byte)),
            b'\n' => out.write_str("\\n"),
            b'\r' => out.write_str("\\r"),
            b'\t' => out.write_str("\\t"),
            0x07 => out.write_str("\\a"),
            0x08 => out.write_str("\\b"),
            b' '..=b'~' => out.write_char(char::from(*byte)),
            _ => write!(out, "\\x{byte:02x}"),
        };
    }
    out.push('"');
}

#[cfg(test)]
mod tests {
    use rivermark_cluster::{User, Users};
    use rivermark_protocol::commands::table;
    use rivermark_router::Transport;

    use std::net::SocketAddr;

    use super::*;
    use crate::clients::Clients;
    use crate::clients::access::Principals;

    const PEER: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(std::net::Ipv4Addr::LOCALHOST), 1234);

    fn shown(words: &[&[u8]]) -> String {
        let spec = table::find(words[0]).expect("a command");
        let line = line(spec, &Request::from_arguments(words), PEER, 3);
        let (_, rest) = line.split_once(" [").expect("a time comes first");
        rest.to_owned()
    }

    #[test]
    fn lines_match_the_redis_format() {
        let line = shown(&[b"DEL", b"a \"b\"\\", b"\r\n\t\x07\x08", b"\x00\xff"]);
        assert_eq!(
            line,
            "3 127.0.0.1:1234] \"DEL\" \"a \\\"b\\\"\\\\\" \"\\r\\n\\t\\a\\b\" \"\\x00\\xff\"\r\n"
        );
        assert_eq!(shown(&[b"AUTH", b"hunter2"]), "3 127.0.0.1:1234] \"AUTH\" \"(redacted)\"\r\n");
    }

    #[test]
    fn long_arguments_and_long_lists_are_clipped() {
        let longest = vec![b'x'; MONITOR_ARGUMENT_BYTES_MAX];
        assert!(!shown(&[b"DEL", &longest]).contains("more"));
        let longer = [&longest[..], b"yz"].concat();
        assert!(shown(&[b"DEL", &longer]).ends_with("x\"... (2 more bytes)\r\n"));
        let mut many: Vec<&[u8]> = vec![b"DEL"; MONITOR_ARGUMENTS_MAX];
        assert!(!shown(&many).contains("more"));
        many.push(b"k");
        assert!(shown(&many).ends_with(" ... (1 more arguments)\r\n"));
    }

    #[test]
    fn a_stalled_monitor_is_disconnected_and_others_continue() {
        let clients = Arc::<Clients>::default();
        let accounts = Principals::compile(&Users::default(), &User::initial_default(), None);
        let account = || Arc::clone(accounts.default_user());
        let enter = || clients.enter(2, Transport::Plain, PEER, PEER, account(), 0).expect("there is room");
        let slow = enter();
        let quick = enter();
        let monitors = Arc::<Monitors>::default();
        let _slow = monitors.watch(&slow);
        let quick = monitors.watch(&quick);
        let spec = table::find(b"del").expect("a command");
        let key = "k".repeat(MONITOR_ARGUMENT_BYTES_MAX);
        let request = Request::from_arguments(["DEL", &key]);
        let mut taken = 0;
        while monitors.broadcast(spec, &request, PEER, 0).disconnected == 0 {
            taken += quick.take().len();
            assert!(taken <= MONITOR_BYTES_MAX, "the slow one must not hold more than its bound");
        }
        assert!(taken + 2 * key.len() > MONITOR_BYTES_MAX);
        assert!(monitors.any() && !quick.take().is_empty());
        drop(quick);
        assert!(!monitors.any());
    }
}
