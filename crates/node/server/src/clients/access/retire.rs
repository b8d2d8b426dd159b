//! Ends the connections of users that were deleted, even if they are idle.

use std::sync::Arc;

use tokio_util::sync::CancellationToken;

use super::control::Access;
use crate::clients::Clients;
use crate::cluster::handle::ClusterView;

/// Runs until the node stops.
pub async fn retire_connections_of_deleted_users(
    cluster: Arc<ClusterView>,
    access: Arc<Access>,
    clients: Arc<Clients>,
    stopping: CancellationToken,
) {
    let mut topology = cluster.watch_topology();
    let mut version = 0;
    loop {
        let epoch = topology.borrow_and_update().epoch();
        if epoch > version {
            version = epoch;
            let accounts = access.accounts();
            for client in clients.all() {
                if accounts.present(&client.account()).is_none() {
                    client.retire();
                }
            }
        }
        tokio::select! {
            changed = topology.changed() => if changed.is_err() { return },
            () = stopping.cancelled() => return,
        }
    }
}
