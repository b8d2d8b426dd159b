//! Compares the nodes' goal files. The cluster applies an edit only once all of them have it.

use std::collections::BTreeMap;

use rivermark_inspect::status::{Finding, Kind};
use rivermark_types::NodeId;
use rivermark_wire::peer::NodeStatus;

/// Ignores the nodes that have not responded.
pub(crate) fn check(responses: &BTreeMap<NodeId, Option<NodeStatus>>) -> Option<Finding> {
    let mut nodes = responses.values().flatten();
    let first = nodes.next()?;
    let other = nodes.find(|other| other.configured_goal != first.configured_goal)?;
    let what = format!("the goal files of nodes {} and {} differ", first.id, other.id);
    let advice = "make the same edit on every node. Kubernetes does that within two minutes. \
        If a node cannot read its file, only its own status gives the reason";
    Some(Finding::new(Kind::GoalFilesDiffer, what, advice))
}
