//! Blocked readers: their waits on the router, and their queues on the leader.
//!
//! 1. On the reader's node, `waits.rs` registers a wait at the leader of each shard, and again at each new leader.
//! 2. On the leader, `leader_waiters.rs` passes waits, submitted XADDs, the effects of log entries and timers to `waiters.rs`. That file decides whom
//!    to wake, from the queues in `wait_queues.rs` and `group_queue.rs`, and from the streams as `view.rs` shows them.
//! 3. The wakeup returns to `waits.rs`, and the reader runs its command again (`server/src/execute/blocking.rs`).
//!
//! `local_waiters.rs` keeps the readers of one node from overtaking each other.

pub(crate) mod group_queue;
pub(crate) mod leader_waiters;
pub(crate) mod local_waiters;
mod view;
mod wait_queues;
pub(crate) mod waiters;
pub(crate) mod waits;
