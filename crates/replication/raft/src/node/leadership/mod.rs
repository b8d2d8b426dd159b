//! Which node leads each shard: tracking, balancing, transfer and failover.

pub(crate) mod balance;
pub(crate) mod election_monitor;
pub(crate) mod failures;
pub(crate) mod fast_failover;
pub(crate) mod handover;
pub(crate) mod leaders;
pub(crate) mod quorum_loss;
pub(crate) mod stall_monitor;
pub(crate) mod transfer;
