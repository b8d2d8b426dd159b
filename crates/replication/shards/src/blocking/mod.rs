//! Blocked readers: their waits on the router, and their queues on the leader.

pub(crate) mod group_queue;
pub(crate) mod leader_waiters;
pub(crate) mod local_waiters;
mod view;
mod wait_queues;
pub(crate) mod waiters;
pub(crate) mod waits;
