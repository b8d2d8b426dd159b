//! Blocked readers: their waits on the router, and their queues on the leader.
//!
//! 1. On the reader's node, `waits.rs` registers a wait at the leader of each shard, and again at each new leader.
//! 2. On the leader, `leader_waiters.rs` passes waits, submitted writes, the effects of log entries and timers to `waiters.rs`. That file decides whom
//!    to wake, from the queues in `wait_queues.rs` and `group_queue.rs`, and from the streams as `view.rs` shows them.
//! 3. The wakeup returns to `waits.rs`, and the reader runs its command again (`server/src/execute/blocking.rs`).
//!
//! Each promise of order in `docs/programming/values.md` has one mechanism, and a test in `tests/cluster/waiting_workers.rs`:
//!
//! | promise | mechanism |
//! |---|---|
//! | The oldest waiters get the elements | The leader's queue, in `group_queue.rs` |
//! | They keep their places through a failover | A wait carries its age, and a new leader briefly holds its pops (`leader_waiters.rs`) |
//! | The clients of one node get elements in their order, and a newer one does not overtake | That node's queue, in `local_waiters.rs` |

pub(crate) mod group_queue;
pub(crate) mod leader_waiters;
pub(crate) mod local_waiters;
mod view;
mod wait_queues;
pub(crate) mod waiters;
pub(crate) mod waits;
