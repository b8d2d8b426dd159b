//! Real three-node clusters, killed and restarted under load.

mod blocking;
mod corruption;
mod cross_shard;
mod durability;
mod failover;
mod findings;
mod full_disk;
mod goals;
mod health;
mod history;
mod idempotence;
mod identity;
mod keys;
mod load;
mod membership;
mod moves;
mod order;
mod overload;
mod quickstart;
mod recovery;
mod released;
mod secret;
mod shutdown;
mod slow_leader;
mod tls;
mod users;
