//! `maxmemory-clients`: the total memory that the unread replies of all clients may use.
//!
//! While the budget is exhausted, heavy reads queue for it. Only clients that have stopped reading are disconnected,
//! and only if another client needs their memory.

use std::cmp::Reverse;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::oneshot;

/// A connection that holds less than this is not counted.
pub const COUNTED_BYTES_MIN: usize = 64 * 1024;
/// A client that reads nothing for this long is considered stalled.
const STALL_TIMEOUT: Duration = Duration::from_secs(1);
/// The stall timeout while replies that could not be delayed, such as those to XREADGROUP, use [`OVERRUN_FACTOR`] times
/// the budget.
const OVERRUN_STALL_TIMEOUT: Duration = Duration::from_millis(200);
const OVERRUN_FACTOR: usize = 3;

#[derive(Debug, Default)]
pub struct ReplyBudget(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// Zero if there is no limit.
    max: usize,
    held: usize,
    waiting: VecDeque<(usize, oneshot::Sender<Share>)>,
    take_newest: bool,
}

impl State {
    /// No client counts for more than half of the budget, so that a single client never blocks the others.
    fn counted(&self, bytes: usize) -> usize {
        bytes.min(self.max / 2)
    }

    fn has_room(&self) -> bool {
        self.max == 0 || self.held < self.max
    }

    /// Alternates between the oldest and the newest waiter. No waiter starves, and one that arrives after a burst does
    /// not wait for the whole burst.
    fn next_waiting(&mut self) -> Option<(usize, oneshot::Sender<Share>)> {
        self.take_newest = !self.take_newest;
        if self.take_newest { self.waiting.pop_back() } else { self.waiting.pop_front() }
    }
}

/// A reservation of bytes from the budget, which is released on drop.
#[derive(Debug)]
pub struct Share {
    budget: Arc<ReplyBudget>,
    counted: usize,
    pub bytes: usize,
}

impl Drop for Share {
    fn drop(&mut self) {
        if self.counted > 0 {
            self.budget.change(|state| state.held -= self.counted);
        }
    }
}

impl ReplyBudget {
    pub fn set_max(self: &Arc<Self>, max: usize) {
        self.change(|state| state.max = max);
    }

    /// Accounts for replies that already exist.
    pub fn hold(self: &Arc<Self>, bytes: usize) -> Share {
        self.share(&mut self.0.lock(), bytes)
    }

    /// Waits until the budget has capacity for a reply that has not been requested yet.
    pub async fn reserve(self: &Arc<Self>, bytes: usize) -> Share {
        let (sender, share) = oneshot::channel();
        self.change(|state| state.waiting.push_back((bytes, sender)));
        share.await.expect("the budget grants every waiter a share")
    }

    fn share(self: &Arc<Self>, state: &mut State, bytes: usize) -> Share {
        let counted = state.counted(bytes);
        state.held += counted;
        Share { budget: Arc::clone(self), counted, bytes }
    }

    /// Changes the state, then admits waiters for as long as there is capacity.
    fn change(self: &Arc<Self>, change: impl FnOnce(&mut State)) {
        let mut state = self.0.lock();
        change(&mut state);
        while state.has_room()
            && let Some((bytes, waiter)) = state.next_waiting()
        {
            if let Err(mut unwanted) = waiter.send(self.share(&mut state, bytes)) {
                // Dropping it with a nonzero count would need the lock.
                state.held -= std::mem::take(&mut unwanted.counted);
            }
        }
    }

    /// Chooses the clients to disconnect, the largest first. `holders` lists each with its bytes and how long it has been idle.
    pub fn select_evictions<T>(&self, holders: impl FnOnce() -> Vec<(T, usize, Duration)>) -> Vec<T> {
        let (max, held, has_waiters) = {
            let state = self.0.lock();
            (state.max, state.held, !state.waiting.is_empty())
        };
        let stall_timeout = match held.checked_div(max) {
            Some(OVERRUN_FACTOR..) => OVERRUN_STALL_TIMEOUT,
            Some(2) => STALL_TIMEOUT,
            Some(1) if has_waiters => STALL_TIMEOUT,
            _ => return Vec::new(),
        };
        let mut holders = holders();
        holders.retain(|(_, bytes, idle)| *bytes >= COUNTED_BYTES_MIN && *idle >= stall_timeout);
        holders.sort_by_key(|(_, bytes, idle)| Reverse((*bytes, *idle)));
        let mut freed = 0;
        let needed = holders.into_iter().take_while(|(_, bytes, _)| {
            let is_needed = freed <= held - max;
            freed += (*bytes).min(max / 2);
            is_needed
        });
        needed.map(|(holder, ..)| holder).collect()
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
        assert_eq!(budget.0.lock().held, 32 * MIB);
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
}
