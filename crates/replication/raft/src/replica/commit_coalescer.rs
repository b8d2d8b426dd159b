//! Delays append requests that only carry a new commit index. Under load, the next log entries follow immediately and
//! carry the same commit index, which halves the number of messages between leader and follower.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::{Stream, StreamExt};
use tokio::time::{Instant, Sleep};

use crate::type_config::AppendRequest;

/// How long a commit notification may be delayed. No client waits for it, because the leader sends the replies.
const COMMIT_DELAY_MAX: Duration = Duration::from_millis(5);

/// The append requests of one stream, without commit notifications that a later request supersedes.
///
/// The engine treats a response as the response to all earlier requests as well, so it does not miss the dropped ones.
pub(crate) struct CommitCoalescer<S> {
    /// `None` once the stream has ended.
    requests: Option<S>,
    held: Option<AppendRequest>,
    until: Pin<Box<Sleep>>,
}

impl<S> CommitCoalescer<S> {
    pub(crate) fn new(requests: S) -> Self {
        Self { requests: Some(requests), held: None, until: Box::pin(tokio::time::sleep(Duration::ZERO)) }
    }
}

impl<S: Stream<Item = AppendRequest> + Unpin> Stream for CommitCoalescer<S> {
    type Item = AppendRequest;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<AppendRequest>> {
        let this = &mut *self;
        while let Some(requests) = &mut this.requests {
            match requests.poll_next_unpin(context) {
                Poll::Ready(Some(request)) if request.entries.is_empty() => {
                    if this.held.replace(request).is_none() {
                        this.until.as_mut().reset(Instant::now() + COMMIT_DELAY_MAX);
                    }
                }
                Poll::Ready(Some(request)) => {
                    this.held = None;
                    return Poll::Ready(Some(request));
                }
                Poll::Ready(None) => this.requests = None,
                Poll::Pending => break,
            }
        }
        if this.held.is_none() {
            return if this.requests.is_none() { Poll::Ready(None) } else { Poll::Pending };
        }
        if this.requests.is_some() {
            std::task::ready!(this.until.as_mut().poll(context));
        }
        Poll::Ready(this.held.take())
    }
}

#[cfg(test)]
mod tests {
    use futures_util::{FutureExt, stream};
    use openraft::EntryPayload;
    use tokio::sync::mpsc;
    use tokio_stream::wrappers::UnboundedReceiverStream;

    use super::*;
    use crate::type_config::{Entry, LeaderId, LogId, Vote};

    fn request(commit: u64, entries: u64) -> AppendRequest {
        let id = |index| LogId { leader_id: LeaderId { term: 1, node_id: 1.into() }, index };
        let entry = |index| Entry { log_id: id(index), payload: EntryPayload::Blank };
        AppendRequest {
            vote: Vote::new_committed(1, 1.into()),
            prev_log_id: Some(id(commit)),
            entries: (0..entries).map(|at| entry(commit + 1 + at)).collect(),
            leader_commit: Some(id(commit)),
        }
    }

    fn commit(request: Option<AppendRequest>) -> Option<u64> {
        request.and_then(|request| request.leader_commit).map(|id| id.index)
    }

    #[tokio::test]
    async fn entries_supersede_a_held_commit_notification() {
        let requests = [request(1, 1), request(2, 0), request(3, 0), request(3, 2), request(5, 0)];
        let passed: Vec<_> = CommitCoalescer::new(stream::iter(requests)).collect().await;
        let passed: Vec<_> =
            passed.into_iter().map(|request| (request.entries.len(), commit(Some(request)))).collect();
        assert_eq!(
            passed,
            [(1, Some(1)), (2, Some(3)), (0, Some(5))],
            "the last notification is sent when the stream ends"
        );
    }

    #[tokio::test]
    async fn a_commit_notification_is_sent_alone_when_nothing_follows() {
        let (sender, receiver) = mpsc::unbounded_channel();
        let mut coalescer = CommitCoalescer::new(UnboundedReceiverStream::new(receiver));
        sender.send(request(1, 0)).expect("received");
        sender.send(request(2, 0)).expect("received");
        assert!(coalescer.next().now_or_never().is_none(), "they wait first");
        assert_eq!(commit(coalescer.next().await), Some(2), "the later notification");
        sender.send(request(3, 0)).expect("received");
        assert_eq!(commit(coalescer.next().await), Some(3));
        drop(sender);
        assert!(coalescer.next().await.is_none());
    }
}
