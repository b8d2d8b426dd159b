//! What a shard's leader does for policies: it tells the shard where letters go and which defaults there are, and suspends the
//! policies of streams that they must leave alone.

use rivermark_cluster::Topology;
use rivermark_commands::Command;
use rivermark_commands::command::{ClusterInfo, QueueCommand};
use rivermark_raft::{LostEntries, Replica};
use rivermark_stream::Machine;
use rivermark_types::limits::BATCH_COMMANDS_MAX;
use rivermark_types::{StreamKey, UnixMillis, versions};

use crate::cluster::shards::Shards;

/// A stream may be loaded before this node has learned that a restore has begun.
const SUSPENSION_MS_MIN: u64 = 2000;

pub fn cluster_info(topology: &Topology) -> ClusterInfo {
    let owners = topology.range_owners();
    ClusterInfo { epoch: topology.epoch(), owners, defaults: topology.default_policies().to_vec() }
}

/// The command that brings a machine up to date, if it is behind.
pub fn cluster_info_for(machine: &Machine, topology: &Topology) -> Option<Command> {
    let (known, wanted) = (machine.cluster_info(), cluster_info(topology));
    let differs = (&known.owners, &known.defaults) != (&wanted.owners, &wanted.defaults);
    let is_wanted = differs && known.epoch <= wanted.epoch && topology.version() >= versions::QUEUES;
    is_wanted.then(|| Command::ClusterInfo(Box::new(wanted)))
}

/// An alarm that needs entries which no replica can read would stop the shard, and there is no command to refuse instead. So a
/// stream is suspended while it has such entries. A restored stream stays suspended until the whole restore has ended.
pub async fn reconcile_suspensions(shards: &Shards, replica: &Replica, topology: &Topology) {
    let lost = match replica.lost_entries() {
        _ if topology.version() < versions::QUEUES => return,
        LostEntries::Unlocated => return,
        LostEntries::None => [].into(),
        LostEntries::Located(lost) | LostEntries::Suspected(lost) => lost,
    };
    let latest = UnixMillis::new(replica.now().get().saturating_sub(SUSPENSION_MS_MIN));
    let set =
        |is_suspended| move |key: &StreamKey| QueueCommand::Suspend { key: key.clone(), is_suspended }.into();
    let commands: Vec<Command> = replica.with_machine(|machine: &Machine| {
        let damaged = lost.chunk_by(|one, next| one.key == next.key).map(|same| &same[0].key);
        let suspended =
            machine.suspended_since(latest).take_while(|_| topology.unfinished_restores().is_empty());
        let intact = suspended.filter(|key| lost.binary_search_by(|lost| lost.key.cmp(key)).is_err());
        let suspending = damaged.filter(|key| machine.is_active(key)).map(set(true));
        suspending.chain(intact.map(set(false))).take(BATCH_COMMANDS_MAX).collect()
    });
    if !commands.is_empty()
        && let Err(error) = shards.clients.submit(replica.shard(), commands).await
    {
        tracing::warn!(shard = %replica.shard(), %error, "could not suspend or resume the policies of streams; will retry");
    }
}
