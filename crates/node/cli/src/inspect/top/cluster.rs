//! The part of `/v1/status` that `top` shows.

use rivermark_output::human::{count, duration};
use serde::{Deserialize, Serialize};

use crate::table::{Table, or_unknown};

#[derive(Serialize, Deserialize)]
pub(super) struct Cluster {
    health: String,
    for_ms: u64,
    findings: Vec<Finding>,
    #[serde(skip_serializing)]
    pub(super) nodes: Vec<NodeRow>,
    #[serde(skip_serializing)]
    routers: Vec<Router>,
}

#[derive(Serialize, Deserialize)]
struct Finding {
    what: String,
    advice: String,
}

#[derive(Deserialize)]
struct Router {
    id: u64,
    http_address: String,
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct NodeRow {
    pub(super) id: u64,
    pub(super) http_address: String,
    reachable: bool,
    is_draining: bool,
    version: String,
    pub(super) uptime_ms: u64,
    pub(super) clients: u64,
    pub(super) leads: Vec<u32>,
}

impl Cluster {
    pub(super) fn sentence(&self) -> String {
        let up = self.nodes.iter().filter(|node| node.reachable).count();
        let all = self.nodes.len();
        format!(
            "The cluster has been {} for {}. Nodes up: {up} of {all}.",
            self.health,
            duration(self.for_ms)
        )
    }

    pub(super) fn findings(&self) -> impl Iterator<Item = String> {
        self.findings.iter().map(|Finding { what, advice }| format!("{what}: {advice}"))
    }

    /// The id and the HTTP address of every node that serves clients.
    pub(super) fn serving(&self) -> impl Iterator<Item = (u64, &str)> {
        let nodes =
            self.nodes.iter().filter(|node| node.reachable).map(|node| (node.id, &*node.http_address));
        nodes.chain(self.routers.iter().map(|router| (router.id, &*router.http_address)))
    }
}

pub(super) fn node_table(nodes: &[NodeRow]) -> Table {
    let cells = |node: &NodeRow| {
        let state = match (node.reachable, node.is_draining) {
            (false, _) => "unreachable",
            (true, true) => "draining",
            (true, false) => "up",
        };
        let if_known = |cell| or_unknown(node.reachable.then_some(cell));
        [
            node.id.to_string(),
            state.to_owned(),
            node.http_address.clone(),
            if_known(node.version.clone()),
            if_known(duration(node.uptime_ms)),
            if_known(count(node.clients)),
            if_known(node.leads.len().to_string()),
        ]
    };
    Table::new(
        ["NODE", "STATE", "ADDRESS", "VERSION", "UPTIME", "CLIENTS", "LEADS"],
        4,
        nodes.iter().map(cells),
    )
}
