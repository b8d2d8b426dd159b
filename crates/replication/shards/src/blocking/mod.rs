//! Blocked readers: their waits on the router, and their queues on the leader.

pub(crate) mod group_queue;
pub mod turns;
pub(crate) mod wait_queues;
pub mod waiters;
pub(crate) mod waiting_room;
pub mod waits;
