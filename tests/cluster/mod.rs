//! Real three-node clusters, killed and restarted under load.

mod blocking;
mod corruption;
mod cross_shard;
mod durability;
mod findings;
mod full_disk;
mod goals;
mod healing;
mod health;
mod history;
mod idempotence;
mod identity;
mod membership;
mod moves;
mod order;
mod overload;
mod quickstart;
mod recovery;
mod reshard;
mod secret;
mod shortcuts;
mod shutdown;
mod slow_leader;
mod tls;
pub(crate) mod upgrade;
mod users;
