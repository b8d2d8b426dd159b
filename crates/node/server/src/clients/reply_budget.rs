//! `maxmemory-clients`: the total memory of the replies, messages and MONITOR lines that wait for clients.
//!
//! While the budget is exhausted, requests that are known to have large replies queue for it. Messages can overrun it, and then
//! their publishers are slowed. Only clients that have stopped reading are disconnected.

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
const STALL_TIMEOUT: Duration = Duration::from_secs(2);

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
    /// The bytes of each [`Purpose`].
    bytes: [usize; 2],
    /// How many shares there are of each size, from [`RESERVED_BYTES_MIN`] on.
    large: BTreeMap<usize, usize>,
    waiting: VecDeque<(usize, oneshot::Sender<Share>)>,
    take_newest: bool,
}

#[derive(Clone, Copy, Debug)]
enum Purpose {
    Held,
    Reserved,
}

impl State {
    /// The total with one more share. The largest counts for half of the budget at most, so that one reply never blocks the others.
    fn counted_with(&self, added: usize) -> usize {
        let largest = self.large.last_key_value().map_or(0, |(bytes, _)| *bytes).max(added);
        self.bytes.iter().sum::<usize>() + added - largest.saturating_sub(self.max / 2)
    }

    fn is_exhausted(&self) -> bool {
        self.max > 0 && self.counted_with(0) >= self.max
    }

    fn is_overrun_with(&self, added: usize) -> bool {
        self.max > 0 && self.counted_with(added).saturating_sub(self.max) > self.max / 4
    }

    fn resize(&mut self, purpose: Purpose, from: usize, to: usize) {
        self.bytes[purpose as usize] = self.bytes[purpose as usize] - from + to;
        if let Some(count @ 2..) = self.large.remove(&from) {
            self.large.insert(from, count - 1);
        }
        if to >= RESERVED_BYTES_MIN {
            *self.large.entry(to).or_default() += 1;
        }
    }

    /// Alternates between the oldest and the newest waiter that fits, so that one that arrives after a burst does not wait for the
    /// whole burst.
    fn next_waiting(&mut self) -> Option<(usize, oneshot::Sender<Share>)> {
        let fits = |(bytes, waiter): &(usize, oneshot::Sender<Share>)| {
            !self.is_overrun_with(*bytes) || waiter.is_closed()
        };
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
        self.state.lock().bytes[Purpose::Held as usize]
    }

    pub fn is_exhausted(&self) -> bool {
        self.is_exhausted.load(Ordering::Relaxed)
    }

    pub fn is_overrun(&self) -> bool {
        self.is_exhausted() && self.state.lock().is_overrun_with(0)
    }

    /// Accounts for bytes that already exist.
    pub fn hold(self: &Arc<Self>, bytes: usize) -> Share {
        let mut share = Share { budget: Arc::clone(self), purpose: Purpose::Held, bytes: 0 };
        share.resize(bytes);
        share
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
        while !state.is_exhausted()
            && let Some((bytes, waiter)) = state.next_waiting()
        {
            match waiter.send(Share { budget: Arc::clone(self), purpose, bytes }) {
                Ok(()) => state.resize(purpose, 0, bytes),
                // Dropping it with a nonzero count would need the lock.
                Err(mut unwanted) => _ = std::mem::take(&mut unwanted.bytes),
            }
        }

        self.is_exhausted.store(state.is_exhausted(), Ordering::Relaxed);
    }

    /// Chooses the clients to disconnect, the largest first. `holders` lists each with its bytes and how long it has read nothing.
    pub fn select_evictions<T>(&self, holders: impl FnOnce() -> Vec<(T, usize, Duration)>) -> Vec<T> {
        let excess = {
            let state = self.state.lock();
            let wanted = state.waiting.iter().fold(0, |sum, (bytes, _)| sum + bytes);
            if state.max == 0 || wanted == 0 && state.counted_with(0) <= state.max {
                return Vec::new();
            }
            (state.counted_with(0) + wanted).saturating_sub(state.max)
        };
        let mut holders = holders();
        holders.retain(|(_, bytes, stalled)| *bytes > 0 && *stalled >= STALL_TIMEOUT);
        holders.sort_by_key(|(_, bytes, stalled)| Reverse((*bytes, *stalled)));
        let mut freed = 0;
        let mut needed = Vec::new();
        for (holder, bytes, _) in holders {
            if freed > excess {
                break;
            }
            freed += bytes;
            needed.push(holder);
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

    #[test]
    fn one_client_cannot_block_others_and_the_last_of_a_burst_is_served_early() {
        let budget = budget();
        let _huge = budget.hold(1000 * MIB);
        let second = budget.reserve(40 * MIB).now_or_never().expect("there is room");
        let mut burst: Vec<_> = (0..100).map(|_| Box::pin(budget.reserve(40 * MIB).fuse())).collect();
        let mut next = || burst.iter_mut().position(|waiter| waiter.now_or_never().is_some());
        assert_eq!(next(), None);
        drop(second);
        let mut served = [next(), next()];
        served.sort_unstable();
        assert_eq!(served, [Some(0), Some(99)]);
        drop(burst);
        assert_eq!(budget.state.lock().counted_with(0), 32 * MIB);
        assert!(budget.reserve(200 * MIB).now_or_never().is_none(), "only one reply may exceed the budget");
    }

    #[test]
    fn the_largest_stalled_clients_are_evicted_when_memory_is_needed() {
        let budget = budget();
        let holders = || {
            vec![
                ("small", 10 * MIB, STALL_TIMEOUT),
                ("reading", 30 * MIB, STALL_TIMEOUT / 2),
                ("large", 24 * MIB, STALL_TIMEOUT),
            ]
        };
        let _shares: Vec<_> = holders().iter().map(|(_, bytes, _)| budget.hold(*bytes)).collect();
        assert!(budget.select_evictions(holders).is_empty());
        let mut waiter = Box::pin(budget.reserve(MIB));
        assert!((&mut waiter).now_or_never().is_none());
        assert_eq!(budget.select_evictions(holders), ["large"]);
        budget.set_max(0);
        assert!(budget.select_evictions(holders).is_empty() && waiter.now_or_never().is_some());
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
