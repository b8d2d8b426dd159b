//! A shard's leader suspends the policies of streams that they must leave alone.

use rivermark_cluster::Topology;
use rivermark_commands::Command;
use rivermark_commands::command::QueueCommand;
use rivermark_raft::{LostEntries, Replica};
use rivermark_stream::Machine;
use rivermark_types::limits::BATCH_COMMANDS_MAX;
use rivermark_types::{StreamKey, UnixMillis};

/// A stream may be loaded before this node has learned that a restore has begun.
const SUSPENSION_MS_MIN: u64 = 2000;

/// An alarm that needs entries which no replica can read would stop the shard, and there is no command to refuse instead. So a
/// stream is suspended while it has such entries. A restored stream stays suspended until the whole restore has ended.
pub fn suspensions(replica: &Replica, topology: &Topology) -> Vec<Command> {
    let lost = match replica.lost_entries() {
        LostEntries::Unlocated => return Vec::new(),
        LostEntries::None => [].into(),
        LostEntries::Located(lost) | LostEntries::Suspected(lost) => lost,
    };
    let latest = UnixMillis::new(replica.now().get().saturating_sub(SUSPENSION_MS_MIN));
    let set =
        |is_suspended| move |key: &StreamKey| QueueCommand::Suspend { key: key.clone(), is_suspended }.into();
    replica.with_machine(|machine: &Machine| {
        let damaged = lost.chunk_by(|one, next| one.key == next.key).map(|same| &same[0].key);
        let suspended =
            machine.suspended_since(latest).take_while(|_| topology.unfinished_restores().is_empty());
        let intact = suspended.filter(|key| lost.binary_search_by(|lost| lost.key.cmp(key)).is_err());
        let suspending = damaged.filter(|key| machine.is_active(key)).map(set(true));
        suspending.chain(intact.map(set(false))).take(BATCH_COMMANDS_MAX).collect()
    })
}
