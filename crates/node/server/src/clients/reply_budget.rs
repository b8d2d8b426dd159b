//! `maxmemory-clients`: the total memory of the replies, messages and MONITOR lines that wait for clients.
//!
//! Requests that are known to have large replies queue for the budget, and the clients that hold it make room: once half of it is used,
//! their connections spool the replies that have to wait. Smaller replies may exceed it by a quarter, so they pass even if nothing can be
//! spooled. Messages can overrun it too, and then their publishers are slowed. Only clients that have stopped reading are disconnected.

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use rivermark_types::limits::RANGE_BYTES_MAX;
use tokio::sync::oneshot;

/// Replies that are expected to be smaller do not queue for the budget.
pub const RESERVED_BYTES_MIN: usize = 256 * 1024;
/// A client whose socket accepts nothing for this long is considered stalled. TCP reports a reader's progress only in steps of 64 KiB
/// or more.
pub const STALL_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug, Default)]
pub struct ReplyBudget {
    state: Mutex<State>,
    /// Lets each request check the budget without the lock.
    is_exhausted: AtomicBool,
}

#[derive(Debug, Default)]
struct State {
    /// Zero if there is no limit.
    max: usize,
    /// The replies that exist, and those that are reserved.
    replies: Account,
    messages: Account,
    reserved_bytes: usize,
    waiting: VecDeque<(usize, oneshot::Sender<Share>)>,
    take_newest: bool,
}

#[derive(Clone, Copy, Debug)]
enum Purpose {
    Replies,
    Reserved,
    /// Also MONITOR lines. Neither can be spooled.
    Messages,
}

#[derive(Debug, Default)]
struct Account {
    bytes: usize,
    /// How many shares there are of each size, from [`RESERVED_BYTES_MIN`] on.
    large: BTreeMap<usize, usize>,
}

impl Account {
    fn largest(&self) -> usize {
        self.large.last_key_value().map_or(0, |(bytes, _)| *bytes)
    }

    fn resize(&mut self, from: usize, to: usize) {
        self.bytes = self.bytes - from + to;
        if let Some(count @ 2..) = self.large.remove(&from) {
            self.large.insert(from, count - 1);
        }
        if to >= RESERVED_BYTES_MIN {
            *self.large.entry(to).or_default() += 1;
        }
    }
}

/// A client with output that it has not read.
pub struct Holder<T> {
    pub client: T,
    pub in_memory: usize,
    pub spooled: usize,
    /// How long it has read nothing.
    pub stalled_for: Duration,
}

impl State {
    /// The largest share counts for half of the budget at most, so that one reply never blocks the others.
    fn capped(&self, total: usize, largest: usize) -> usize {
        total - largest.saturating_sub(self.max / 2)
    }

    fn counted(&self) -> usize {
        self.capped(
            self.replies.bytes + self.messages.bytes,
            self.replies.largest().max(self.messages.largest()),
        )
    }

    fn is_exhausted(&self) -> bool {
        self.max > 0 && self.counted() >= self.max
    }

    /// Whether a reply of this size may be requested now. Messages count for a quarter of the budget at most, so that slow subscribers
    /// hold up no reader. Of what may exceed the budget, a reply takes at most a quarter, which leaves room for smaller ones.
    fn fits(&self, added: usize) -> bool {
        let replies = self.capped(self.replies.bytes + added, self.replies.largest().max(added));
        let total = replies + self.messages.bytes.min(self.max / 4);
        self.max == 0 || total <= self.max || total + 3 * added <= self.max.saturating_add(self.max / 4)
    }

    fn resize(&mut self, purpose: Purpose, from: usize, to: usize) {
        match purpose {
            Purpose::Replies => self.replies.resize(from, to),
            Purpose::Reserved => {
                self.replies.resize(from, to);
                self.reserved_bytes = self.reserved_bytes - from + to;
            }
            Purpose::Messages => self.messages.resize(from, to),
        }
    }

    /// Alternates between the oldest and the newest waiter that fits, so that one that arrives after a burst does not wait for the
    /// whole burst.
    fn next_waiting(&mut self) -> Option<(usize, oneshot::Sender<Share>)> {
        let fits =
            |(bytes, waiter): &(usize, oneshot::Sender<Share>)| self.fits(*bytes) || waiter.is_closed();
        let mut waiting = self.waiting.iter();
        let position = if self.take_newest { waiting.rposition(fits) } else { waiting.position(fits) }?;
        self.take_newest = !self.take_newest;
        self.waiting.remove(position)
    }
}

/// Bytes that count against the budget until this is dropped.
#[derive(Debug)]
pub struct Share {
    budget: Arc<ReplyBudget>,
    purpose: Purpose,
    bytes: usize,
}

impl Share {
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Resizes it and ends a reservation in one step, so that the budget sees neither both nor none.
    pub fn replace(&mut self, mut reserved: Self, bytes: usize) {
        self.budget.change(|state| {
            state.resize(reserved.purpose, std::mem::take(&mut reserved.bytes), 0);
            state.resize(self.purpose, self.bytes, bytes);
        });
        self.bytes = bytes;
    }

    #[inline]
    pub fn resize(&mut self, bytes: usize) {
        if bytes != self.bytes {
            self.budget.change(|state| state.resize(self.purpose, self.bytes, bytes));
            self.bytes = bytes;
        }
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.resize(0);
    }
}

impl ReplyBudget {
    pub fn set_max(self: &Arc<Self>, max: usize) {
        self.change(|state| state.max = max);
    }

    /// What waits for clients, with a shared message counted once.
    pub fn held_bytes(&self) -> usize {
        let state = self.state.lock();
        state.replies.bytes - state.reserved_bytes + state.messages.bytes
    }

    pub fn is_exhausted(&self) -> bool {
        self.is_exhausted.load(Ordering::Relaxed)
    }

    pub fn is_overrun(&self) -> bool {
        self.is_exhausted() && {
            let state = self.state.lock();
            state.counted().saturating_sub(state.max) > state.max / 4
        }
    }

    /// Whether clients should give memory back: a request waits, or more than half is used.
    pub fn is_short(&self) -> bool {
        let state = self.state.lock();
        state.max > 0 && (!state.waiting.is_empty() || state.counted() > state.max / 2)
    }

    /// Accounts for messages or MONITOR lines that already exist.
    pub fn hold(self: &Arc<Self>, bytes: usize) -> Share {
        let mut share = Share { budget: Arc::clone(self), purpose: Purpose::Messages, bytes: 0 };
        share.resize(bytes);
        share
    }

    /// Returns an empty share for the output of a connection.
    pub fn share_for_replies(self: &Arc<Self>) -> Share {
        Share { budget: Arc::clone(self), purpose: Purpose::Replies, bytes: 0 }
    }

    /// Waits until the budget has capacity for a reply that has not been requested yet. A small one needs no share.
    pub async fn reserve(self: &Arc<Self>, bytes: usize) -> Option<Share> {
        if bytes < RESERVED_BYTES_MIN {
            return None;
        }
        let (sender, share) = oneshot::channel();
        // An estimate may have any size, and the sums must not overflow.
        self.change(|state| state.waiting.push_back((bytes.min(RANGE_BYTES_MAX), sender)));
        share.await.ok()
    }

    /// Changes the state, then admits waiters for as long as there is capacity.
    fn change(self: &Arc<Self>, change: impl FnOnce(&mut State)) {
        let mut state = self.state.lock();
        let purpose = Purpose::Reserved;
        change(&mut state);
        while let Some((bytes, waiter)) = state.next_waiting() {
            match waiter.send(Share { budget: Arc::clone(self), purpose, bytes }) {
                Ok(()) => state.resize(purpose, 0, bytes),
                // Dropping it with a nonzero count would need the lock.
                Err(mut unwanted) => _ = std::mem::take(&mut unwanted.bytes),
            }
        }

        self.is_exhausted.store(state.is_exhausted(), Ordering::Relaxed);
    }

    /// Chooses the clients to disconnect, the largest first. The spooled replies of a client that has stopped count as if they were in
    /// memory, so that it cannot keep the disk from others instead.
    pub fn select_evictions<T>(&self, mut holders: Vec<Holder<T>>) -> Vec<T> {
        holders.retain(|it| it.in_memory + it.spooled > 0 && it.stalled_for >= STALL_TIMEOUT);
        let spooled = holders.iter().map(|it| it.spooled);
        let excess = {
            let state = self.state.lock();
            let wanted = state.waiting.iter().fold(0, |sum, (bytes, _)| sum + bytes);
            let total = state.counted() + state.capped(spooled.clone().sum(), spooled.max().unwrap_or(0));
            if state.max == 0 || wanted == 0 && total <= state.max {
                return Vec::new();
            }
            (total + wanted).saturating_sub(state.max)
        };
        holders.sort_by_key(|it| Reverse((it.in_memory + it.spooled, it.stalled_for)));
        let mut freed = 0;
        let mut needed = Vec::new();
        for holder in holders {
            if freed > excess {
                break;
            }
            freed += holder.in_memory + holder.spooled;
            needed.push(holder.client);
        }
        needed
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    const MIB: usize = 1 << 20;

    fn budget() -> Arc<ReplyBudget> {
        let budget = Arc::<ReplyBudget>::default();
        budget.set_max(64 * MIB);
        budget
    }

    fn replies(budget: &Arc<ReplyBudget>, bytes: usize) -> Share {
        let mut share = budget.share_for_replies();
        share.resize(bytes);
        share
    }

    #[test]
    fn one_client_cannot_block_others_and_the_last_of_a_burst_is_served_early() {
        let budget = budget();
        let _huge = replies(&budget, 1000 * MIB);
        let second = budget.reserve(30 * MIB).now_or_never().expect("there is room");
        let mut burst: Vec<_> = (0..100).map(|_| Box::pin(budget.reserve(30 * MIB).fuse())).collect();
        let mut next = || burst.iter_mut().position(|waiter| waiter.now_or_never().is_some());
        assert_eq!(next(), None);
        drop(second);
        let mut served = [next(), next()];
        served.sort_unstable();
        assert_eq!(served, [Some(0), Some(99)]);
        drop(burst);
        assert_eq!(budget.state.lock().counted(), 32 * MIB);
        assert!(budget.reserve(200 * MIB).now_or_never().is_none(), "only one reply may exceed the budget");
    }

    #[test]
    fn a_smaller_reply_is_admitted_however_many_larger_ones_and_messages_wait() {
        for larger in [2 * MIB, 5 * MIB, 24 * MIB, 100 * MIB] {
            let budget = budget();
            let _messages = budget.hold(80 * MIB);
            let admitted: Vec<_> = (0..100).filter_map(|_| budget.reserve(larger).now_or_never()).collect();
            assert!(!admitted.is_empty() && (admitted.len() - 1) * larger <= 64 * MIB, "{larger}");
            assert!(budget.reserve(MIB).now_or_never().is_some(), "{larger}");
        }
    }

    #[test]
    fn the_largest_stalled_clients_are_evicted_when_memory_is_needed() {
        let budget = budget();
        let holders = || {
            [("small", 10, STALL_TIMEOUT), ("reading", 30, STALL_TIMEOUT / 2), ("large", 24, STALL_TIMEOUT)]
                .map(|(client, mib, stalled_for)| Holder {
                    client,
                    in_memory: mib * MIB,
                    spooled: 0,
                    stalled_for,
                })
                .into()
        };
        let _shares = [10, 30, 24].map(|mib| replies(&budget, mib * MIB));
        assert!(budget.select_evictions(holders()).is_empty());
        let mut waiter = Box::pin(budget.reserve(8 * MIB));
        assert!((&mut waiter).now_or_never().is_none());
        assert_eq!(budget.select_evictions(holders()), ["large"]);
        budget.set_max(0);
        assert!(budget.select_evictions(holders()).is_empty() && waiter.now_or_never().is_some());
    }

    #[test]
    fn spooled_replies_count_only_while_their_clients_read_nothing() {
        let spooled =
            |client, mib, stalled_for| Holder { client, in_memory: 0, spooled: mib * MIB, stalled_for };
        let holders = || vec![spooled("reading", 900, Duration::ZERO), spooled("large", 100, STALL_TIMEOUT)];
        assert!(budget().select_evictions(holders()).is_empty());
        let mut more = holders();
        more.push(spooled("small", 40, STALL_TIMEOUT));
        assert_eq!(budget().select_evictions(more), ["large"]);
    }

    #[test]
    fn the_budget_is_overrun_beyond_a_quarter_more() {
        let budget = budget();
        let mut shares: Vec<_> = (0..80).map(|_| budget.hold(MIB)).collect();
        assert!(budget.is_exhausted() && !budget.is_overrun());
        shares.push(budget.hold(1));
        assert!(budget.is_overrun());
        drop(shares);
        assert!(budget.held_bytes() == 0 && !budget.is_exhausted());
    }
}
