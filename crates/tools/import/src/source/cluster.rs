//! Finds the nodes of a cluster that can have keys.
//!
//! CLUSTER SLOTS is not enough: a new node holds the keys of its first slot before it owns the slot. Only the two nodes
//! of a migration know of it, so CLUSTER NODES is sent to each slot owner.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use futures_util::future::try_join_all;
use redis::cmd;

use crate::endpoint::Address;
use crate::fault::{Fault, Result};
use crate::model::text;
use crate::server::{Server, announced};

/// Empty if the server is not part of a cluster.
pub(super) async fn primaries(server: &Server) -> Result<BTreeSet<Address>> {
    let ranges = server.slot_ranges().await?;
    let owners: BTreeMap<String, Address> =
        ranges.into_iter().map(|range| (range.primary_id, range.primary)).collect();
    let view = async |node: &Address| match server
        .send_to(&(node.clone(), 0), cmd("CLUSTER").arg("NODES"))
        .await
    {
        Ok(nodes) => Ok(primaries_in(&text(nodes)?, node)),
        Err(Fault::Forbidden(reason) | Fault::Refused(reason)) => Err(Fault::Refused(format!(
            "{reason}. In a cluster, the user needs +cluster|nodes, to find the keys of slots that are migrating"
        ))),
        Err(fault) => Err(fault),
    };
    let mut all: BTreeMap<String, Address> =
        try_join_all(owners.values().map(view)).await?.into_iter().flatten().collect();
    // CLUSTER SLOTS has the addresses that redirects use.
    all.extend(owners);
    Ok(all.into_values().collect())
}

/// The ids and addresses of the primaries in a reply to CLUSTER NODES, without failed ones that no slot is moving to.
fn primaries_in(nodes: &str, sender: &Address) -> Vec<(String, Address)> {
    let primary = |line: &str| {
        let [id, address, flags] = *line.splitn(4, ' ').collect::<Vec<_>>().first_chunk()?;
        let has = |flag| flags.split(',').any(|own| own == flag);
        let is_up = !["fail", "noaddr", "handshake"].into_iter().any(has);
        if !has("master") || !(is_up || nodes.contains(&format!("->-{id}]"))) {
            return None;
        }
        // IP:PORT@BUS-PORT,HOSTNAME,…
        let mut parts = address.split(',');
        let (ip, port) = parts.next()?.split('@').next()?.rsplit_once(':')?;
        let uses_names = sender.host.parse::<IpAddr>().is_err();
        let host = parts.next().filter(|name| uses_names && !name.is_empty()).unwrap_or(ip);
        Some((id.to_owned(), announced(host, port.parse().ok()?, sender)))
    };
    nodes.lines().filter_map(primary).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn primaries_without_slots_count_unless_they_have_failed() {
        let nodes = "a :1@2 myself,master - 0 0 1 connected 0-99 [5->-e]\n\
                     b 10.0.0.2:1@2,two,shard-id=7 master - 0 0 0 connected\n\
                     c 10.0.0.3:1@2, slave a 0 0 1 connected\n\
                     d 10.0.0.4:1@2 master,fail - 0 0 0 disconnected\n\
                     e ::5:1@2,,tls-port=0 master,fail - 0 0 0 disconnected\n\
                     f 10.0.0.6:1 master,fail? - 0 0 0 disconnected\n";
        let found = |host: &str| {
            let found = primaries_in(nodes, &Address { host: host.to_owned(), port: 1 });
            found.iter().map(|(id, address)| format!("{id} {address}")).collect::<Vec<_>>().join(", ")
        };
        assert_eq!(found("10.0.0.1"), "a 10.0.0.1:1, b 10.0.0.2:1, e [::5]:1, f 10.0.0.6:1");
        assert_eq!(found("one"), "a one:1, b two:1, e [::5]:1, f 10.0.0.6:1");
    }
}
