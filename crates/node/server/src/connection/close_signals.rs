//! What others may order a connection to do: to end, because it is killed or retired, or because the node stops.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use tokio_util::sync::CancellationToken;

use crate::clients::Client;
use crate::connection::pipeline::Ending;

/// A connection looks for orders twice for each request. Joining and leaving the waiters of a token takes locks, so the waits
/// last as long as the connection, and are only polled when they were woken.
pub(super) struct Orders {
    waits: FuturesUnordered<BoxFuture<'static, ()>>,
}

impl Orders {
    pub(super) fn new(client: &Arc<Client>, stopping: &CancellationToken) -> Self {
        let client = Arc::clone(client);
        let waits =
            [async move { client.killed().await }.boxed(), stopping.clone().cancelled_owned().boxed()];
        Self { waits: waits.into_iter().collect() }
    }

    /// Resolves with the next order. `ending` is what the connection does already: a retired client may still be killed.
    pub(super) async fn next(&mut self, client: &Client, ending: Ending) -> Ending {
        let is_killed_later = ending != Ending::No && client.is_killed();
        if !is_killed_later && self.waits.next().await.is_none() {
            return std::future::pending().await;
        }
        if client.is_killed() { Ending::Now } else { Ending::Drain }
    }
}

#[cfg(test)]
mod tests {
    use rivermark_cluster::users::{User, Users};
    use rivermark_router::Transport;

    use super::*;
    use crate::clients::Clients;
    use crate::clients::access::Accounts;

    /// How a connection ends that looks for orders after each of these events.
    fn ending_after(events: &str) -> Ending {
        let (address, stopping) = (([127, 0, 0, 1], 1).into(), CancellationToken::new());
        let accounts = Accounts::compile(&Users::default(), &User::initial_default(), None);
        let account = Arc::clone(accounts.default_user());
        let client =
            Arc::new(Clients::default()).enter(1, Transport::Plain, address, address, account).expect("room");
        let (mut orders, mut ending) = (Orders::new(&client, &stopping), Ending::No);
        for event in events.split(' ') {
            match event {
                "kill" => client.kill(),
                "retire" => client.retire(),
                "stop" => stopping.cancel(),
                _ => {}
            }
            ending = ending.max(orders.next(&client, ending).now_or_never().unwrap_or(Ending::No));
            if ending != Ending::Now {
                assert_eq!(orders.next(&client, ending).now_or_never(), None, "an order comes once");
            }
        }
        ending
    }

    #[test]
    fn only_a_kill_ends_a_connection_at_once() {
        for (events, expected) in [
            ("nothing", Ending::No),
            ("nothing stop", Ending::Drain),
            ("retire stop", Ending::Drain),
            ("nothing kill", Ending::Now),
            ("stop kill", Ending::Now),
            ("retire stop kill", Ending::Now),
        ] {
            assert_eq!(ending_after(events), expected, "{events}");
        }
    }
}
