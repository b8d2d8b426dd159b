//! Closes the connections of deleted users, even if they are idle, and those of subscribers that have lost a permission.

use std::sync::Arc;

use tokio_util::sync::CancellationToken;

use super::control::Access;
use crate::clients::Clients;
use crate::clients::pubsub::Subscribers;
use crate::cluster::handle::ClusterHandle;

/// Runs until the node stops.
pub async fn retire_connections_of_deleted_users(
    cluster: Arc<ClusterHandle>,
    access: Arc<Access>,
    clients: Arc<Clients>,
    subscribers: Arc<Subscribers>,
    stopping: CancellationToken,
) {
    let mut topology = cluster.watch_topology();
    let mut seen_epoch = 0;
    loop {
        let epoch = topology.borrow_and_update().epoch();
        if epoch > seen_epoch {
            seen_epoch = epoch;
            let accounts = access.accounts();
            for client in clients.all() {
                if accounts.current(&client.account()).is_none() {
                    client.retire();
                }
            }
            subscribers.apply_permissions(|client, topic, name| {
                accounts
                    .current(&client.account())
                    .is_some_and(|it| it.permissions().may_receive(topic, name))
            });
        }
        tokio::select! {
            changed = topology.changed() => if changed.is_err() { return },
            () = stopping.cancelled() => return,
        }
    }
}
