//! What nodes tell each other about themselves and their data folders.

use rivermark_types::NodeId;
use rivermark_wire::raft as wire;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct NodeNews {
    /// The cluster that the data folder belongs to.
    pub(crate) cluster: Option<u128>,
    /// The number of the data folder, as long as the folder holds nothing.
    pub(crate) holds_nothing: Option<u64>,
    /// The folders that the cluster was founded with, if this node's folder is one of them. Otherwise empty.
    pub(crate) founders: Vec<u64>,
    /// The greatest version of [`SPOKEN`] that the node understands; zero for the first release, which does not say.
    pub(crate) speaks: u32,
    /// Whether shards should rather be led by other nodes.
    pub(crate) yields: bool,
}

/// The version of what nodes of this release can tell each other. Version 1 added numbers of replicas, and
/// [`rivermark_types::versions`] lists what later ones added. Raise it with every new message, command or setting that earlier releases do not
/// understand, and with every change to the digests of machines.
pub const SPOKEN: u32 = 4;

/// Tells people that a node speaks too early a version.
pub(crate) fn upgrade_it(node: NodeId) -> String {
    format!("node {node} runs an earlier release: upgrade it")
}

/// Tells people why a node is refused.
pub(crate) fn too_early(node: NodeId) -> String {
    format!("the cluster uses features of a later release, and {}", upgrade_it(node))
}

impl NodeNews {
    pub(crate) fn from_wire(update: &wire::TopologyUpdate) -> Self {
        Self {
            cluster: <[u8; 16]>::try_from(&update.cluster[..]).ok().map(u128::from_be_bytes),
            holds_nothing: (update.holds_nothing != 0).then_some(update.holds_nothing),
            founders: update.founders.clone(),
            speaks: update.speaks,
            yields: update.yields,
        }
    }

    /// A message that has only the news in it.
    pub(crate) fn into_wire(self) -> wire::TopologyUpdate {
        wire::TopologyUpdate {
            cluster: self.cluster.map_or_else(Vec::new, |cluster| cluster.to_be_bytes().to_vec()).into(),
            holds_nothing: self.holds_nothing.unwrap_or_default(),
            founders: self.founders,
            speaks: self.speaks,
            yields: self.yields,
            ..Default::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn news_arrive_as_they_were_sent() {
        let news = NodeNews {
            cluster: Some(7 << 100),
            holds_nothing: None,
            founders: vec![7, 8],
            speaks: SPOKEN,
            yields: true,
        };
        for news in [news, NodeNews { holds_nothing: Some(9), ..NodeNews::default() }] {
            assert_eq!(NodeNews::from_wire(&news.clone().into_wire()), news);
        }
    }
}
