//! Real three-node clusters, killed and restarted under load.

mod across;
mod blocking;
mod decay;
mod durability;
mod failover;
mod full_disk;
mod health;
mod idempotence;
mod identity;
mod keys;
mod load;
mod membership;
mod moves;
mod newcomer;
mod order;
mod overload;
mod recovery;
mod released;
mod secret;
mod shutdown;
mod slow_leader;
mod tls;
mod told;
mod users;
