//! CLOSEWAIT: deliveries carry the number of their connection, and the shards learn when its client has closed it.

use std::sync::Arc;

use rivermark_commands::command::{ConsumerRef, QueueCommand, XAutoClaim, XClaim, XReadGroup};
use rivermark_commands::{Command, NoBlobs, Outcome, Query};
use rivermark_stream::Machine;
use rivermark_types::UnixMillis;

use crate::clients::Client;
use crate::clients::connection_state::ConnectionState;
use crate::clients::consumers::Consumers;
use crate::node::Node;

/// Marks the commands of one connection.
pub struct Marker<'a> {
    pub node: &'a Node,
    pub state: &'a mut ConnectionState,
    pub client: &'a Client,
}

impl<'a> Marker<'a> {
    #[inline]
    pub fn mark(self, command: &mut Command) {
        match command {
            Command::XReadGroup(read) => self.mark_read(read),
            Command::XNack(nack) => {
                nack.details.connection = self.state.consumers.as_ref().map(|consumers| consumers.number)
            }
            Command::XClaim(XClaim { target, connection, .. })
            | Command::XAutoClaim(XAutoClaim { target, connection, .. }) => {
                let consumers = self.consumers();
                consumers.record(&target.key, &target.group, &target.consumer);
                *connection = Some(consumers.number);
            }
            _ => {}
        }
    }

    pub fn mark_read(self, read: &mut XReadGroup) {
        let consumers = self.consumers();
        for (key, _) in &read.streams {
            consumers.record(key, &read.group, &read.consumer);
        }
        read.connection = Some(consumers.number);
    }

    fn consumers(self) -> &'a mut Consumers {
        let new = || Box::new(Consumers::new(self.node.cluster.raft.session_seed(), self.client.id));
        self.state.consumers.get_or_insert_with(new)
    }
}

/// Tells the groups with a CLOSEWAIT. If that fails, the leases run to their end.
pub async fn report_closed(node: Arc<Node>, consumers: Box<Consumers>) {
    let report = async {
        for target in consumers.iter().collect::<Vec<_>>() {
            if has_close_wait(&node, &target).await {
                let closed = QueueCommand::ConnectionClosed { target, connection: consumers.number };
                drop(node.shards.propose(closed.into()).await);
            }
        }
    };
    node.lifetime.stopping.run_until_cancelled(report).await;
}

/// Programs that open a connection for each command must not cause a log entry, or even a query, for each.
async fn has_close_wait(node: &Node, ConsumerRef { key, group, .. }: &ConsumerRef) -> bool {
    let replica =
        node.cluster.topology().shard_of(key.slot()).and_then(|shard| node.cluster.raft.replica(shard));
    // A replica that is catching up may not have the group yet.
    let known = replica.and_then(|replica| {
        replica.with_machine(|machine: &Machine| {
            let group = machine.view_of(key, UnixMillis::default(), &NoBlobs)?.group(group)?;
            Some(group.policy().is_some_and(|policy| policy.close_wait_ms > 0))
        })
    });
    match known {
        Some(known) => known,
        None => {
            let info = node.shards.query(Query::XInfoPolicy(key.clone(), Some(group.clone()))).await;
            matches!(info, Ok(Outcome::GroupPolicy(info)) if info.policy.close_wait_ms > 0)
        }
    }
}
