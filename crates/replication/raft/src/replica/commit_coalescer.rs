//! Tells a follower of commits only now and then, so that it applies many log entries at once and gets no message for each commit.
//! No client waits for that, because the leader sends the replies.

use std::pin::Pin;
use std::time::Duration;

use futures_util::stream::{self, Fuse};
use futures_util::{Stream, StreamExt};
use openraft::rt::WatchReceiver;
use tokio::time::{Instant, Sleep};

use crate::runtime::watch;
use crate::type_config::{AppendRequest, LogId, payload_bytes};

/// How long a commit may be held back.
const HOLD_MAX: Duration = Duration::from_millis(20);
/// The commit index is passed on after this many log entries, or bytes. The follower's node serves no client while it applies them.
const HELD_ENTRIES_MAX: usize = 16;
const HELD_BYTES_MAX: usize = 64 * 1024;

/// Decides which commit index each request carries.
#[derive(Default)]
struct HeldCommit {
    /// The last one that the follower was told.
    told: Option<LogId>,
    /// The log entries that have been sent since, and their size.
    entries: usize,
    bytes: usize,
    /// A request without entries that tells the follower all that is held back.
    notification: Option<AppendRequest>,
}

impl HeldCommit {
    /// Returns the request to send now, if any.
    fn pass(&mut self, mut request: AppendRequest) -> Option<AppendRequest> {
        let Some(last) = request.entries.last().map(|entry| entry.log_id) else {
            self.notification = Some(request);
            return None;
        };
        self.entries += request.entries.len();
        self.bytes += request.entries.iter().map(payload_bytes).sum::<usize>();
        if self.entries >= HELD_ENTRIES_MAX || self.bytes >= HELD_BYTES_MAX {
            *self = Self { told: request.leader_commit, ..Self::default() };
            return Some(request);
        }
        let leader_commit = std::mem::replace(&mut request.leader_commit, self.told);
        let vote = request.vote;
        let prev_log_id = Some(last);
        self.notification = Some(AppendRequest { vote, prev_log_id, entries: Vec::new(), leader_commit });
        Some(request)
    }

    fn release(&mut self) -> Option<AppendRequest> {
        let notification = self.notification.take()?;
        *self = Self { told: notification.leader_commit, ..Self::default() };
        Some(notification)
    }
}

/// Holds back the commit indexes in the append requests of one stream. `log_end` is the index of the leader's last log entry.
/// Nothing is held back while the follower does not know that the log entry at `urgent` is committed.
///
/// The engine treats a response as the response to all earlier requests as well, so it does not miss the dropped ones.
pub(crate) fn coalesce_commits(
    requests: impl Stream<Item = AppendRequest> + Unpin,
    log_end: watch::Receiver<u64>,
    urgent: watch::Receiver<u64>,
) -> impl Stream<Item = AppendRequest> {
    let until = Box::pin(tokio::time::sleep(Duration::ZERO));
    let coalescer = Coalescer {
        requests: requests.fuse(),
        log_end,
        urgent,
        sent: None,
        held: HeldCommit::default(),
        until,
    };
    stream::unfold(Box::new(coalescer), async |mut coalescer| Some((coalescer.next().await?, coalescer)))
}

struct Coalescer<S> {
    requests: Fuse<S>,
    log_end: watch::Receiver<u64>,
    urgent: watch::Receiver<u64>,
    /// The index of the last log entry in the previous request.
    sent: Option<u64>,
    held: HeldCommit,
    until: Pin<Box<Sleep>>,
}

impl<S: Stream<Item = AppendRequest> + Unpin> Coalescer<S> {
    async fn next(&mut self) -> Option<AppendRequest> {
        let known_commit = self.held.told.map_or(0, |id| id.index);
        // If the engine were asked now, the commit would wake this task, only to build a request that is held back.
        if let Some(sent) = self.sent.take() {
            tokio::select! {
                biased;
                _ = self.log_end.wait_until(|end| *end > sent) => {}
                () = &mut self.until => {}
                _ = self.urgent.wait_until(|urgent| *urgent > known_commit) => {}
            }
        }
        loop {
            let is_holding = self.held.notification.is_some();
            let request = tokio::select! {
                biased;
                request = self.requests.next() => request,
                () = &mut self.until, if is_holding => None,
                _ = self.urgent.wait_until(|urgent| *urgent > known_commit), if is_holding => None,
            };
            let Some(request) = request else { return self.held.release() };
            if !is_holding {
                self.until.as_mut().reset(Instant::now() + HOLD_MAX);
            }
            if let Some(request) = self.held.pass(request) {
                self.sent = request.entries.last().map(|entry| entry.log_id.index);
                return Some(request);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures_util::FutureExt;
    use openraft::WatchSender;
    use tokio::sync::mpsc;
    use tokio_stream::wrappers::UnboundedReceiverStream;

    use openraft::EntryPayload;

    use super::*;
    use crate::type_config::Entry;
    use crate::type_config::{LeaderId, Payload, Vote};

    /// Everything before its entries is committed.
    fn request(commit: u64, entries: usize, bytes_each: usize) -> AppendRequest {
        let id = |index| LogId { leader_id: LeaderId { term: 1, node_id: 1.into() }, index };
        let payload = || EntryPayload::Normal(Payload(vec![0; bytes_each].into()));
        AppendRequest {
            vote: Vote::new_committed(1, 1.into()),
            prev_log_id: Some(id(commit)),
            entries: (commit + 1..)
                .take(entries)
                .map(|at| Entry { log_id: id(at), payload: payload() })
                .collect(),
            leader_commit: Some(id(commit)),
        }
    }

    /// The index before its entries, their number, and its commit index.
    fn summary(request: Option<AppendRequest>) -> Option<(u64, usize, Option<u64>)> {
        let request = request?;
        Some((request.prev_log_id?.index, request.entries.len(), request.leader_commit.map(|id| id.index)))
    }

    #[test]
    fn the_commit_index_advances_with_enough_entries_or_bytes() {
        let mut held = HeldCommit::default();
        assert_eq!(summary(held.pass(request(1, HELD_ENTRIES_MAX - 1, 0))), Some((1, 15, None)));
        assert_eq!(summary(held.pass(request(16, 0, 0))), None);
        assert_eq!(summary(held.pass(request(16, 1, 0))), Some((16, 1, Some(16))));
        assert_eq!(summary(held.release()), None, "the entry has superseded the notification");
        assert_eq!(summary(held.pass(request(17, 1, HELD_BYTES_MAX - 1))), Some((17, 1, Some(16))));
        assert_eq!(summary(held.pass(request(18, 1, 1))), Some((18, 1, Some(18))));
    }

    #[test]
    fn a_commit_that_was_taken_from_entries_is_released_behind_them() {
        let mut held = HeldCommit::default();
        held.pass(request(4, 2, 0));
        assert_eq!([held.release(), held.release()].map(summary), [Some((6, 0, Some(4))), None]);
        assert_eq!(summary(held.pass(request(6, 1, 0))), Some((6, 1, Some(4))));
    }

    #[tokio::test(start_paused = true)]
    async fn entries_pass_at_once_and_commits_within_the_limit() {
        let (engine, requests) = mpsc::unbounded_channel();
        let log_end = watch::Sender::default();
        let requests = UnboundedReceiverStream::new(requests);
        let urgent = watch::Sender::default();
        let mut passed = pin!(coalesce_commits(requests, log_end.subscribe(), urgent.subscribe()));
        let start = Instant::now();
        let send = |request| engine.send(request).expect("received");
        for commit in 1..=2 {
            assert!(passed.next().now_or_never().is_none());
            log_end.send_if_different(commit + 1);
            send(request(commit, 1, 0));
            assert_eq!(passed.next().now_or_never().map(summary), Some(Some((commit, 1, None))));
            send(request(commit + 1, 0, 0));
        }
        assert_eq!((summary(passed.next().await), start.elapsed()), (Some((3, 0, Some(3))), HOLD_MAX));
        send(request(4, 0, 0));
        drop(engine);
        assert_eq!(summary(passed.next().await), Some((4, 0, Some(4))), "the end of the stream releases it");
        assert_eq!((summary(passed.next().await), start.elapsed()), (None, HOLD_MAX));
    }

    #[tokio::test(start_paused = true)]
    async fn an_urgent_commit_is_not_held_back() {
        let (engine, requests) = mpsc::unbounded_channel();
        let [log_end, urgent] = <[watch::Sender<u64>; 2]>::default();
        let requests = UnboundedReceiverStream::new(requests);
        let mut passed = pin!(coalesce_commits(requests, log_end.subscribe(), urgent.subscribe()));
        let mut next = || passed.next().now_or_never().and_then(summary);
        let send = |request| engine.send(request).expect("received");
        send(request(1, 1, 0));
        send(request(2, 0, 0));
        assert_eq!([next(), next()], [Some((1, 1, None)), None]);
        urgent.send_if_different(2);
        assert_eq!(next(), Some((2, 0, Some(2))));
        send(request(3, 0, 0));
        assert_eq!(next(), None, "later ones are held back again");
    }
}
