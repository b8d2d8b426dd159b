//! Signals that close a connection: it is killed or retired, or the node is stopping.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use tokio_util::sync::CancellationToken;

use crate::clients::Client;
use crate::connection::pipeline::CloseMode;

/// A connection checks for signals twice per request. Registering with a cancellation token and deregistering take
/// locks, so the futures live as long as the connection, and are only polled after they were woken.
pub(super) struct CloseSignals {
    waits: FuturesUnordered<BoxFuture<'static, ()>>,
}

impl CloseSignals {
    pub(super) fn new(client: &Arc<Client>, stopping: &CancellationToken) -> Self {
        let client = Arc::clone(client);
        let waits =
            [async move { client.killed().await }.boxed(), stopping.clone().cancelled_owned().boxed()];
        Self { waits: waits.into_iter().collect() }
    }

    /// Resolves with the next signal. `close_mode` is the connection's current close mode: a retired client may still be
    /// killed.
    pub(super) async fn next(&mut self, client: &Client, close_mode: CloseMode) -> CloseMode {
        let is_killed_later = close_mode != CloseMode::No && client.is_killed();
        if !is_killed_later && self.waits.next().await.is_none() {
            return std::future::pending().await;
        }
        if client.is_killed() { CloseMode::Now } else { CloseMode::Drain }
    }
}

#[cfg(test)]
mod tests {
    use rivermark_cluster::users::{User, Users};
    use rivermark_router::Transport;

    use super::*;
    use crate::clients::Clients;
    use crate::clients::access::Principals;

    /// The close mode of a connection that checks for signals after each of these events.
    fn close_mode_after(events: &str) -> CloseMode {
        let address = ([127, 0, 0, 1], 1).into();
        let stopping = CancellationToken::new();
        let accounts = Principals::compile(&Users::default(), &User::initial_default(), None);
        let account = Arc::clone(accounts.default_user());
        let client = Arc::new(Clients::default())
            .enter(1, Transport::Plain, address, address, account, 0)
            .expect("room");
        let mut signals = CloseSignals::new(&client, &stopping);
        let mut close_mode = CloseMode::No;
        for event in events.split(' ') {
            match event {
                "kill" => client.kill(),
                "retire" => client.retire(),
                "stop" => stopping.cancel(),
                _ => {}
            }
            close_mode =
                close_mode.max(signals.next(&client, close_mode).now_or_never().unwrap_or(CloseMode::No));
            if close_mode != CloseMode::Now {
                assert_eq!(
                    signals.next(&client, close_mode).now_or_never(),
                    None,
                    "a signal is delivered once"
                );
            }
        }
        close_mode
    }

    #[test]
    fn only_a_kill_closes_a_connection_immediately() {
        for (events, expected) in [
            ("nothing", CloseMode::No),
            ("nothing stop", CloseMode::Drain),
            ("retire stop", CloseMode::Drain),
            ("nothing kill", CloseMode::Now),
            ("stop kill", CloseMode::Now),
            ("retire stop kill", CloseMode::Now),
        ] {
            assert_eq!(close_mode_after(events), expected, "{events}");
        }
    }
}
