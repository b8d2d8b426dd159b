//! The blocked readers of a shard, which wait here while this node leads it.
//!
//! A reader is queued before the machine is checked, and effects arrive after they are visible in the machine. So
//! whatever makes a condition true, one of the two detects it. A background task detects conditions that become true
//! through time alone (CLAIM). When this node loses leadership, all readers are redirected to the new leader.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use rivermark_commands::Effect;
use rivermark_commands::value::ValueType;
use rivermark_raft::{EncodedPart, Leadership, Replica};
use rivermark_stream::Machine;
use rivermark_types::StreamKey;
use rivermark_types::limits::GRANT_MS_MAX;
use tokio::sync::{Notify, mpsc, watch};
use tokio::time::Instant;

use super::view::{View, added_to};
use super::waiters::{WaiterId, Waiters};
use crate::counters::Counters;
use crate::endpoint::{TaggedWaitEvent, WaitCondition, WaitControl, WaitEvent, WaitGuard, Wakeup};

const GRANT_TIMEOUT: Duration = Duration::from_millis(GRANT_MS_MAX);

/// A pop that has waited for longer comes from another leader. The other nodes get this long to bring theirs, which may be older.
const POP_HANDOVER: Duration = Duration::from_millis(200);
/// While readers wait for an instant, the clock is read at least this often, because it may have been set forward.
const CLOCK_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The blocked readers of one shard that this node leads.
///
/// The machine's lock is always taken before `state`. Apply holds neither when it delivers effects.
pub(crate) struct LeaderWaiters {
    /// Gone when the replica was removed from this node. No reader is left then.
    replica: Weak<Replica>,
    leadership: watch::Receiver<Leadership>,
    state: Mutex<State>,
    /// Notified when the background task has something to check.
    wanted: Notify,
    counters: Arc<Counters>,
}

#[derive(Default)]
struct State {
    waiters: Waiters,
    /// Where to send the events of each reader, and the tag to send with them.
    listeners: HashMap<WaiterId, (u64, mpsc::UnboundedSender<TaggedWaitEvent>)>,
}

impl LeaderWaiters {
    /// The background task ends with the replica.
    pub fn open(replica: &Arc<Replica>, counters: Arc<Counters>) -> Arc<Self> {
        let this = Arc::new(Self {
            replica: Arc::downgrade(replica),
            leadership: replica.leadership(),
            state: Mutex::default(),
            wanted: Notify::new(),
            counters,
        });
        tokio::spawn(Arc::clone(&this).run());
        this
    }

    /// Whether these waiters belong to this replica, and not to one that it replaced.
    pub fn is_of(&self, replica: &Arc<Replica>) -> bool {
        self.replica.as_ptr() == Arc::as_ptr(replica)
    }

    /// The number of keys with readers, and how many of them have readers of a group.
    pub fn blocking_keys(&self) -> (u64, u64) {
        self.state.lock().waiters.blocking_keys(None)
    }

    pub fn of_pops(&self) -> BTreeMap<StreamKey, (ValueType, u64)> {
        self.state.lock().waiters.of_pops()
    }

    /// Queues a reader, or redirects it to the leader.
    pub fn enter(
        self: &Arc<Self>,
        replica: &Replica,
        condition: WaitCondition,
        tag: u64,
        events: mpsc::UnboundedSender<TaggedWaitEvent>,
    ) -> WaitGuard {
        // This must be read before the reader is queued. Then a reader that enters while this node leads misses no effect.
        let leadership = *self.leadership.borrow();
        if !leadership.is_local_leader {
            let _ = events.send((tag, WaitEvent::Moved { leader: leadership.leader }));
            return WaitGuard::none();
        }
        self.counters.waiters.increase();
        let waiter = self.with_view(replica, |state, view| {
            if matches!(condition, WaitCondition::Pop(_, since) if since.elapsed() > POP_HANDOVER) {
                state.waiters.hold_pops(Instant::now() + POP_HANDOVER);
            }
            let (waiter, woken) = state.waiters.register(condition, view, grant_until());
            state.listeners.insert(waiter, (tag, events));
            (waiter, woken)
        });
        // There may be new grants.
        self.wanted.notify_one();
        // This must be read after the reader was queued. If this node has lost leadership by then, the other readers
        // may already have been redirected.
        if !self.leadership.borrow().is_local_leader {
            self.redirect_all();
        }
        let control: Arc<dyn WaitControl> = Arc::clone(self) as Arc<dyn WaitControl>;
        WaitGuard::new(control, waiter)
    }

    /// Wakes the readers for the XADDs and pushes of a part that has just been submitted.
    pub fn submitted(&self, replica: &Replica, part: &EncodedPart) {
        if self.state.lock().waiters.is_empty() {
            return;
        }
        let mut keys: Vec<_> = added_to(part).into_iter().map(|addition| addition.key).collect();
        keys.retain(|key| self.state.lock().waiters.has_competing_readers(key));
        if !keys.is_empty() {
            self.with_view(replica, |state, view| {
                ((), keys.iter().flat_map(|key| state.waiters.offer(key, view, grant_until())).collect())
            });
            self.wanted.notify_one();
        }
    }

    /// Records the effects of a batch. The background task evaluates them.
    pub fn affected_by(&self, effects: &[Effect]) {
        let mut state = self.state.lock();
        if state.waiters.is_empty() {
            return;
        }
        for effect in effects {
            for (waiter, index) in state.waiters.wake_readers_of_removed(effect) {
                self.send_wakeup(&state, waiter, WaitEvent::GroupRemoved(index));
            }
            state.waiters.affected_by(effect);
        }
        if state.waiters.is_dirty() {
            self.wanted.notify_one();
        }
    }

    /// Evaluates effects, expires overdue grants, and redirects all readers when this node loses leadership.
    async fn run(self: Arc<Self>) {
        let mut leadership = self.leadership.clone();
        let mut term = leadership.borrow_and_update().term;
        loop {
            let next = self.next_recheck();
            tokio::select! {
                () = self.wanted.notified() => {}
                changed = leadership.changed() => {
                    let now: Leadership = *leadership.borrow_and_update();
                    if !now.is_local_leader || now.term != term || changed.is_err() {
                        self.redirect_all();
                    }
                    term = now.term;
                    if changed.is_err() {
                        return;
                    }
                }
                () = sleep_until(next) => {}
            }
            self.check();
        }
    }

    /// When to recheck even if nothing happens, because a grant expires or an entry may become claimable.
    fn next_recheck(&self) -> Option<Instant> {
        let (overdue, claimable) = {
            let waiters = &self.state.lock().waiters;
            (waiters.next_overdue(), waiters.next_recheck())
        };
        let claimable = claimable.zip(self.replica.upgrade()).map(|(at, replica)| {
            Instant::now() + Duration::from_millis(at.since_ms(replica.now())).min(CLOCK_POLL_INTERVAL)
        });
        overdue.into_iter().chain(claimable).min()
    }

    fn check(&self) {
        let Some(replica) = self.replica.upgrade() else { return };
        let is_wanted = {
            // This may take the machine's lock, so it must come before locking `state`.
            let now = replica.now();
            let waiters = &self.state.lock().waiters;
            waiters.is_dirty()
                || waiters.next_overdue().is_some_and(|at| at <= Instant::now())
                || waiters.next_recheck().is_some_and(|at| at <= now)
        };
        if !is_wanted {
            return;
        }
        self.with_view(&replica, |state, view| {
            let mut woken = state.waiters.evaluate(view, grant_until());
            woken.extend(state.waiters.expire(Instant::now(), view, grant_until()));
            woken.extend(state.waiters.recheck(view.now, view, grant_until()));
            ((), woken)
        });
    }

    /// Changes the queues with a view of the machine, and wakes readers.
    fn with_view<T>(
        &self,
        replica: &Replica,
        change: impl FnOnce(&mut State, &View<'_>) -> (T, Vec<WaiterId>),
    ) -> T {
        let now = replica.now();
        replica.with_machine(|machine: &Machine| {
            let mut state = self.state.lock();
            let view = View::new(replica, machine, now);
            let (result, woken) = change(&mut state, &view);
            if !woken.is_empty() && view.has_upcoming() {
                replica.announce_commands(woken.len());
            }
            for waiter in woken {
                let reply_bytes = match state.waiters.condition(waiter) {
                    Some(WaitCondition::Group(wait)) => view.reply_bytes(wait),
                    _ => 0,
                };
                let had_to_wait = state.waiters.had_to_wait(waiter);
                let wakeup = Wakeup { reply_bytes, had_to_wait, pop_key: state.waiters.granted_key(waiter) };
                self.send_wakeup(&state, waiter, WaitEvent::Woken(wakeup));
            }
            result
        })
    }

    fn send_wakeup(&self, state: &State, waiter: WaiterId, event: WaitEvent) {
        if let Some((tag, events)) = state.listeners.get(&waiter) {
            self.counters.wakes.increase();
            let _ = events.send((*tag, event));
        }
    }

    /// Redirects all readers, because this node does not lead.
    pub fn redirect_all(&self) {
        let leader = self.leadership.borrow().leader;
        let mut state = self.state.lock();
        state.waiters.clear();
        let listeners = std::mem::take(&mut state.listeners);
        drop(state);
        self.counters.waiters.subtract(listeners.len() as u64);
        for (tag, events) in listeners.into_values() {
            let _ = events.send((tag, WaitEvent::Moved { leader }));
        }
    }
}

impl WaitControl for LeaderWaiters {
    fn rearm(&self, waiter: WaiterId) {
        let Some(replica) = self.replica.upgrade() else { return };
        self.with_view(&replica, |state, view| ((), state.waiters.rearm(waiter, view, grant_until())));
        self.wanted.notify_one();
    }

    fn cancel(&self, waiter: WaiterId) {
        let Some(replica) = self.replica.upgrade() else { return };
        self.with_view(&replica, |state, view| {
            if state.listeners.remove(&waiter).is_some() {
                self.counters.waiters.decrease();
            }
            ((), state.waiters.cancel(waiter, view, grant_until()))
        });
        self.wanted.notify_one();
    }
}

fn grant_until() -> Instant {
    Instant::now() + GRANT_TIMEOUT
}

async fn sleep_until(at: Option<Instant>) {
    match at {
        Some(at) => tokio::time::sleep_until(at).await,
        None => std::future::pending().await,
    }
}
