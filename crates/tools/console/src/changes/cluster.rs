//! Changing a shard's leader, and draining a node.

use rivermark_inspect::Failure;

use super::plan::{Confirmation, Plan, ProposedChange, Work};
use crate::backend::Operation;
use crate::context::{Action, RequestContext};
use crate::html::{Block, Grid, Heading, Row, counted, listed, sentence, spans};

pub async fn plan(action: Action, context: &RequestContext<'_>) -> Result<Plan, Failure> {
    let number = |name| {
        context
            .query
            .number(name, 0..=u32::MAX as usize)?
            .ok_or_else(|| format!("the URL has no `{name}` parameter"))
    };
    let node = number("node")? as u64;
    let cluster = context.backend.cluster(Some(context.user)).await.status;
    let replicas = |id: u32| {
        cluster.shards.iter().filter(move |shard| shard.id == id).flat_map(|shard| shard.all_replicas())
    };
    let (operation, meaning, confirmation, button) = if action == Action::Lead {
        let shard = number("shard")? as u32;
        let meaning =
            match replicas(shard).find(|replica| replica.node == node).and_then(|replica| replica.lag) {
                Some(lag) => {
                    format!("node {node} is {} behind the leader", counted(lag, "log entry", "log entries"))
                }
                None => format!("the replication lag of node {node} is unknown"),
            };
        let meaning = format!(
            "{meaning}. It takes over once it has caught up. Leaders stay evenly spread over the nodes"
        );
        (
            Operation::Lead { shard, node },
            meaning,
            Confirmation::Button,
            format!("Let node {node} lead shard {shard}"),
        )
    } else {
        let meaning =
            format!("node {node} takes no further work, and its replicas move to other nodes one at a time");
        (
            Operation::Drain { node },
            meaning,
            Confirmation::TypedText("the node id", node.to_string()),
            format!("Drain node {node}"),
        )
    };
    let rows = context.user.plan(operation).await?.into_iter().map(|(shard, nodes)| {
        let before: Vec<u64> = replicas(shard).map(|replica| replica.node).collect();
        let leader = nodes.first().map(|node| format!("node {node}"));
        Row::new(
            shard,
            [
                spans![format!("Shard {shard}")],
                spans![listed("node", &before)],
                spans![listed("node", &nodes)],
                spans![leader],
            ],
        )
    });
    let moves = Grid::new(["Shard", "Current nodes", "New nodes", "New leader"].map(Heading::text), rows);
    let parameters = context.query.without(&["do"]);
    let work = Ok(Work::Operation(operation));
    Ok(Plan {
        target: None,
        preview: vec![Block::Text(sentence(&meaning)), Block::grid_or(moves, "Nothing has to move.")],
        offer: Some(ProposedChange { parameters, inputs: Vec::new(), confirmation, button, work }),
    })
}
