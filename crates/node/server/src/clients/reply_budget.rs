//! `maxmemory-clients`: the memory that the unread replies of all clients may take together.
//!
//! While it is used up, heavy reads wait for their turn. Only clients that have stopped reading are disconnected, and only if
//! somebody needs their room.

use std::cmp::Reverse;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::oneshot;

/// A connection that holds less than this is not counted.
pub const COUNTED_BYTES_MIN: usize = 64 * 1024;
/// A client that takes nothing for this long has stopped reading.
const STALLED: Duration = Duration::from_secs(1);
/// The same while replies that could not wait, such as those to XREADGROUP, take [`FAR_BEYOND`] times the budget.
const STALLED_FAR_BEYOND: Duration = Duration::from_millis(200);
const FAR_BEYOND: usize = 3;

#[derive(Debug, Default)]
pub struct ReplyBudget(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// Zero if there is no limit.
    max: usize,
    held: usize,
    waiting: VecDeque<(usize, oneshot::Sender<Share>)>,
    is_turn_of_newest: bool,
}

impl State {
    /// No client counts for more than half, so that a single one never holds up the others.
    fn counted(&self, bytes: usize) -> usize {
        bytes.min(self.max / 2)
    }

    fn has_room(&self) -> bool {
        self.max == 0 || self.held < self.max
    }

    /// Takes the oldest and the newest in turn. Nobody starves, and whoever comes after a crowd does not wait for all of it.
    fn next_waiting(&mut self) -> Option<(usize, oneshot::Sender<Share>)> {
        self.is_turn_of_newest = !self.is_turn_of_newest;
        if self.is_turn_of_newest { self.waiting.pop_back() } else { self.waiting.pop_front() }
    }
}

/// Bytes of the budget, which are given back when this is dropped.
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

    /// Counts replies that exist already.
    pub fn hold(self: &Arc<Self>, bytes: usize) -> Share {
        self.share(&mut self.0.lock(), bytes)
    }

    /// Waits until there is room for a reply that has not been asked for yet.
    pub async fn reserve(self: &Arc<Self>, bytes: usize) -> Share {
        let (sender, share) = oneshot::channel();
        self.change(|state| state.waiting.push_back((bytes, sender)));
        share.await.expect("the budget answers everybody who waits")
    }

    fn share(self: &Arc<Self>, state: &mut State, bytes: usize) -> Share {
        let counted = state.counted(bytes);
        state.held += counted;
        Share { budget: Arc::clone(self), counted, bytes }
    }

    /// Changes the state, and lets those go on for whom there is room then.
    fn change(self: &Arc<Self>, change: impl FnOnce(&mut State)) {
        let mut state = self.0.lock();
        change(&mut state);
        while state.has_room()
            && let Some((bytes, waiter)) = state.next_waiting()
        {
            if let Err(mut unwanted) = waiter.send(self.share(&mut state, bytes)) {
                // Its own drop would need the lock.
                state.held -= std::mem::take(&mut unwanted.counted);
            }
        }
    }

    /// Chooses the clients to disconnect, the largest first. `holders` lists each with its bytes and how long it has been idle.
    pub fn to_cut_off<T>(&self, holders: impl FnOnce() -> Vec<(T, usize, Duration)>) -> Vec<T> {
        let (max, held, is_wanted) = {
            let state = self.0.lock();
            (state.max, state.held, !state.waiting.is_empty())
        };
        let patience = match held.checked_div(max) {
            Some(FAR_BEYOND..) => STALLED_FAR_BEYOND,
            Some(2) => STALLED,
            Some(1) if is_wanted => STALLED,
            _ => return Vec::new(),
        };
        let mut holders = holders();
        holders.retain(|(_, bytes, idle)| *bytes >= COUNTED_BYTES_MIN && *idle >= patience);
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
    fn one_client_holds_up_nobody_and_the_last_of_a_crowd_is_served_soon() {
        let budget = budget();
        let _huge = budget.hold(1000 * MIB);
        let second = budget.reserve(40 * MIB).now_or_never().expect("there is room");
        let mut crowd: Vec<_> = (0..100).map(|_| Box::pin(budget.reserve(40 * MIB).fuse())).collect();
        let mut next = || crowd.iter_mut().position(|waiter| waiter.now_or_never().is_some());
        assert_eq!(next(), None);
        drop(second);
        let mut served = [next(), next()];
        served.sort_unstable();
        assert_eq!(served, [Some(0), Some(99)]);
        drop(crowd);
        assert_eq!(budget.0.lock().held, 32 * MIB);
    }

    #[test]
    fn the_largest_that_do_not_read_are_cut_off_when_their_room_is_needed() {
        let budget = budget();
        let holders = || {
            vec![
                ("small", 10 * MIB, STALLED),
                ("reading", 30 * MIB, STALLED / 2),
                ("large", 24 * MIB, STALLED),
            ]
        };
        let _shares: Vec<_> = holders().iter().map(|(_, bytes, _)| budget.hold(*bytes)).collect();
        assert!(budget.to_cut_off(holders).is_empty());
        let mut waiter = Box::pin(budget.reserve(MIB));
        assert!((&mut waiter).now_or_never().is_none());
        assert_eq!(budget.to_cut_off(holders), ["large"]);
        budget.set_max(0);
        assert!(budget.to_cut_off(holders).is_empty() && waiter.now_or_never().is_some());
    }
}
