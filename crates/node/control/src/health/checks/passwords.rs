//! Compares the passwords in the nodes' configurations. Each node goes by its own until the cluster stores the user `default`, and
//! from then on none has an effect.

use std::collections::BTreeMap;

use rivermark_cluster::users::{Login, Passwords};
use rivermark_cluster::{DEFAULT_USER, Topology};
use rivermark_inspect::status::Finding;
use rivermark_types::NodeId;
use rivermark_wire::peer::NodeStatus;

const LOG_TARGET: &str = "rivermark_server::health::checks::passwords";

/// Whether the cluster stores nothing that keeps a client without a password out.
pub(crate) fn is_default_open(topology: &Topology) -> bool {
    let default = topology.users().get(DEFAULT_USER).map(|record| &record.user);
    default.is_none_or(|user| user.login == Login::Enabled && user.passwords == Passwords::NoPass)
}

#[derive(Default)]
pub(crate) struct ConfiguredPasswords {
    /// What each node and router has last reported; `None` if it runs an earlier release.
    has_password: BTreeMap<u64, Option<bool>>,
    logged: Option<Finding>,
}

impl ConfiguredPasswords {
    /// Returns a hint if a password protects less than it seems to, and logs it when it is new.
    pub(crate) fn update(
        &mut self,
        topology: &Topology,
        responses: &BTreeMap<NodeId, Option<NodeStatus>>,
    ) -> Option<Finding> {
        self.has_password.retain(|node, _| topology.node(NodeId::new(*node)).is_some());
        let routers = responses.values().flatten().flat_map(|response| &response.routers);
        self.has_password.extend(routers.map(|router| (router.node, router.has_password)));
        self.has_password
            .extend(responses.values().flatten().map(|response| (response.id, response.has_password)));
        let hint = self.hint(topology);
        if let Some(Finding { what, advice, .. }) = &hint
            && hint != self.logged
        {
            tracing::warn!(target: LOG_TARGET, advice, "{what}");
        }
        self.logged.clone_from(&hint);
        hint
    }

    fn hint(&self, topology: &Topology) -> Option<Finding> {
        let with = self.nodes_where(true)?;
        if topology.users().get(DEFAULT_USER).is_none() {
            let without = self.nodes_where(false)?;
            let what = format!("all data can be read without a password on {without}, unlike on {with}");
            return Some(Finding::new(
                "passwords-differ",
                what,
                "give every node the same `requirepass-file`, and restart it",
            ));
        }
        let what = format!(
            "the password that is configured on {with} has no effect: the stored user `default` needs none"
        );
        let advice = "run `CONFIG SET requirepass PASSWORD`, or remove `requirepass` and `requirepass-file`";
        is_default_open(topology).then(|| Finding::new("password-overridden", what, advice))
    }

    /// Why a node without a password must not store the user `default`, which would replace the other nodes' password. `is_open`
    /// says that the new definition has none.
    pub(crate) fn conflict(&self, topology: &Topology, is_open: bool) -> Option<String> {
        if let Some(with) = self.nodes_where(true) {
            return Some(format!(
                "it would remove the password of {with}, which this node lacks: send it there"
            ));
        }
        let unknown =
            topology.nodes().keys().find(|node| is_open && !self.has_password.contains_key(&node.get()))?;
        Some(format!(
            "it would remove any password of node {unknown}, which does not respond: start or remove that node"
        ))
    }

    fn nodes_where(&self, has_password: bool) -> Option<String> {
        let found = self.has_password.iter().filter(|(_, has)| **has == Some(has_password));
        match &found.map(|(node, _)| node.to_string()).collect::<Vec<_>>()[..] {
            [] => None,
            [node] => Some(format!("node {node}")),
            nodes => Some(format!("nodes {}", nodes.join(", "))),
        }
    }
}
