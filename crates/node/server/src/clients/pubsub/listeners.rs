//! The routers that listen to this node. No node contacts a router, so a router that must be reached keeps a call open.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::{Stream, StreamExt};
use rivermark_wire::peer::{ListenerMessage, PubSubRequest, PubSubResponse};
use tokio::sync::{mpsc, oneshot, watch};
use tonic::Status;

/// By a number of this node's choice. Removing one ends its call, and its router then disconnects its subscribers.
#[derive(Debug, Default)]
pub(super) struct Listeners(watch::Sender<(u64, BTreeMap<u64, Listener>)>);

#[derive(Debug)]
struct Listener {
    requests: mpsc::UnboundedSender<PubSubRequest>,
    /// Oldest first.
    awaited: VecDeque<oneshot::Sender<PubSubResponse>>,
}

impl Listeners {
    pub fn add(&self) -> (u64, mpsc::UnboundedReceiver<PubSubRequest>) {
        let (requests, receiver) = mpsc::unbounded_channel();
        let mut number = 0;
        self.0.send_modify(|(last, all)| {
            *last += 1;
            number = *last;
            all.insert(number, Listener { requests, awaited: VecDeque::new() });
        });
        (number, receiver)
    }

    /// Hands out a listener's responses until its call ends.
    pub async fn serve(
        &self,
        number: u64,
        mut messages: impl Stream<Item = Result<ListenerMessage, Status>> + Unpin,
    ) {
        while let Some(Ok(message)) = messages.next().await {
            let awaited = self.change(|all| Some(all.get_mut(&number)?.awaited.pop_front()));
            let Some(Some(awaited)) = awaited else { break };
            _ = awaited.send(message.response.unwrap_or_default());
        }
        self.change(|all| all.remove(&number));
    }

    /// Resolves when there is a listener.
    pub async fn any(&self) {
        _ = self.0.subscribe().wait_for(|(_, all)| !all.is_empty()).await;
    }

    /// Sends a request to all at once. The future yields their responses, and removes those that do not respond in time.
    pub fn ask(
        &self,
        request: &PubSubRequest,
        timeout: Duration,
    ) -> impl Future<Output = Vec<PubSubResponse>> + use<'_> {
        let send = |(number, listener): (&u64, &mut Listener)| {
            let (awaited, response) = oneshot::channel();
            listener.awaited.push_back(awaited);
            _ = listener.requests.send(request.clone());
            (*number, response)
        };
        let sent: Vec<_> = self.change(|all| all.iter_mut().map(send).collect());
        let responses = join_all(sent.into_iter().map(move |(number, response)| async move {
            let response = tokio::time::timeout(timeout, response).await.ok().and_then(Result::ok);
            if response.is_none() {
                self.change(|all| all.remove(&number));
            }
            response
        }));
        async move { responses.await.into_iter().flatten().collect() }
    }

    pub fn clear(&self) {
        self.change(BTreeMap::clear);
    }

    /// Wakes nobody, because only additions are waited for.
    fn change<T>(&self, change: impl FnOnce(&mut BTreeMap<u64, Listener>) -> T) -> T {
        let mut result = None;
        self.0.send_if_modified(|(_, all)| result.replace(change(all)).is_some());
        result.expect("the closure was called")
    }
}
