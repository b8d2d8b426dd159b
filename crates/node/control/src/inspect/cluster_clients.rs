//! Lists and closes the connections of all nodes and routers.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use rivermark_inspect::clients::{ClientListing, ClientRef, ClientsRequest, NodeGap};
use rivermark_inspect::{Failure, Text};
use rivermark_types::NodeId;
use rivermark_wire::peer::Router;
use serde::de::DeserializeOwned;
use tokio::time::timeout;

use super::messages::InspectRequest;
use super::{ClusterQuery, clients};

/// A router needs no open port for its work, so it may be behind a firewall.
const ROUTER_TIMEOUT: Duration = Duration::from_secs(3);

type Routers = BTreeMap<NodeId, Router>;

impl ClusterQuery {
    pub async fn clients(&self, request: ClientsRequest, routers: Routers) -> Result<ClientListing, Failure> {
        clients::check(&self.account, clients::LIST)?;
        let (parts, gaps) =
            self.ask_all(request.node, &routers, &InspectRequest::Clients(request.clone())).await?;
        Ok(request.merge(parts, gaps))
    }

    /// Returns whether the connection was still open.
    pub async fn close_client(&self, client: ClientRef, routers: Routers) -> Result<bool, Failure> {
        clients::check(&self.account, clients::KILL)?;
        let node = client.node;
        let (mut answers, mut gaps) =
            self.ask_all(Some(node), &routers, &InspectRequest::CloseClient(client)).await?;
        answers.pop().ok_or_else(|| match gaps.pop() {
            Some(gap) => Failure::Unavailable(gap.reason),
            None => Failure::Missing(format!("the cluster has no node {node}")),
        })
    }

    /// Returns how many connections the user had.
    pub async fn close_user(&self, user: Text, routers: Routers) -> Result<u64, Failure> {
        clients::check(&self.account, clients::KILL)?;
        let (counts, gaps) = self.ask_all::<u64>(None, &routers, &InspectRequest::CloseUser(user)).await?;
        let closed = counts.into_iter().sum();
        if gaps.is_empty() {
            return Ok(closed);
        }
        let reasons = Vec::from_iter(gaps.into_iter().map(|gap| gap.reason)).join("; ");
        Err(Failure::Unavailable(format!("closed {closed} connections, but others may be open: {reasons}")))
    }

    /// Asks every node and router, or only one.
    async fn ask_all<T: DeserializeOwned>(
        &self,
        only: Option<u64>,
        routers: &Routers,
        question: &InspectRequest,
    ) -> Result<(Vec<T>, Vec<NodeGap>), Failure> {
        let peers = self.responder.cluster.raft.peers();
        let nodes = self.nodes();
        let other_routers =
            routers.iter().filter(|(id, _)| !nodes.contains(id)).map(|(id, router)| (*id, Some(router)));
        let mut all: Vec<_> = nodes.iter().map(|id| (*id, None)).chain(other_routers).collect();
        all.retain(|(id, _)| only.is_none_or(|only| only == id.get()));
        let ask = async |&(id, router): &(NodeId, Option<&Router>)| -> Result<Result<T, Failure>, String> {
            let Some(Router { rpc_address, http_address, .. }) = router else {
                return self.ask_at(id, peers.channel(id), question).await;
            };
            let asked = self.ask_at(id, peers.direct_channel(rpc_address, rpc_address), question);
            timeout(ROUTER_TIMEOUT, asked).await.ok().and_then(Result::ok).ok_or_else(|| {
                format!(
                    "router {id} does not answer on its RPC port, but has its own console at {http_address}"
                )
            })
        };
        let mut answers = Vec::new();
        let mut gaps = Vec::new();
        for ((id, _), answer) in all.iter().zip(join_all(all.iter().map(ask)).await) {
            match answer {
                Ok(answer) => answers.push(answer?),
                Err(reason) => gaps.push(NodeGap { node: id.get(), reason }),
            }
        }
        Ok((answers, gaps))
    }
}
