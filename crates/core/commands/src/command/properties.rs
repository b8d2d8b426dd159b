//! What routers, leaders and machines must know about each command, besides its effect.

use std::collections::BTreeSet;

use bytes::Bytes;
use rivermark_types::limits::SLICE_ENTRIES;
use rivermark_types::versions::{
    ACCOUNTS, BACKUPS, FIRST, HISTORY, LOGGED_MESSAGES, LONG_SCRIPTS, MACHINE_VERSION, ORDERED_OUTBOX,
    OUTBOX, QUEUES, RESHARDING, SCRIPTS, SLICES, STANDBY, TIME_RESET, VALUES,
};
use rivermark_types::{EntryId, KeyPosition, ShardId, StreamKey};

use self::CommandSpread::{Everywhere, Owner, Shard};
use self::Fence::{Exempt, Planned};
use self::Slicing::{Removal, Whole};
use super::{
    Acknowledgement, ClaimReply, Command, InboxMessage, ListWrite, LockAction, MoveKind, MultiKeyWrite,
    OutboxCommand, QueueCommand, ReadProgress, SetWrite, Slice, SortedSetWrite, Step, Transaction,
    ValueWrite, XAutoClaim, XReadGroup,
};
use crate::limit::FullDatabase;
use crate::query::ReplySize;
use crate::request_keys::Reach::{Database, Named, Steps};
use crate::request_keys::RequestKeys::Keyless;
use crate::request_keys::{Reach, RequestKeys, one};
use crate::table;

const DENY_OOM: bool = true;
const ALLOW_OOM: bool = false;
const DATA: bool = true;
const NO_DATA: bool = false;

/// The shards that must execute a command.
pub enum CommandSpread<'a> {
    /// One shard, which must own all its keys.
    Owner,
    /// One shard, which must own all keys of the steps.
    Transaction(&'a Transaction),
    /// Each shard, for the keys that it owns.
    Delete(&'a [StreamKey]),
    /// Each shard, for the keys that it owns, as one transaction.
    Strings(&'a [(StreamKey, Bytes)]),
    /// Each shard, for the streams that it owns.
    ReadGroup(&'a XReadGroup),
    Everywhere,
    Shard(ShardId),
}

/// When a migration of slots refuses a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fence {
    /// Never: it is housekeeping, or finishes cross-shard work.
    Exempt,
    /// If it was planned for another slot epoch.
    Planned,
    /// Also while the shard or one of these receivers is fenced, because it begins cross-shard work.
    CrossShard(Vec<ShardId>),
}

/// How a router splits a command that may touch very many entries.
#[expect(clippy::large_enum_variant, reason = "it is only returned, and a box would cost an allocation")]
pub enum Slicing<'a> {
    Whole,
    Claim(&'a XAutoClaim),
    Read(&'a XReadGroup),

    /// Into commands of the same kind with fewer ids.
    Ids,
    /// Into this slice and those that follow from it.
    Removal(Slice),
}

impl Command {
    table! {
        columns {
            /// Includes watched keys, but not those inside outbox messages.
            pub fn keys(&self) -> RequestKeys<'_>;
            pub fn reach(&self) -> Reach<'_>;
            pub fn spread(&self) -> CommandSpread<'_>;
            /// The first cluster version in which it may enter a log.
            pub fn version(&self) -> u32;
            /// Whether a shard without memory or disk space refuses it.
            pub fn needs_memory(&self) -> bool;
            pub fn fence(&self) -> Fence;
            pub fn slicing(&self) -> Slicing<'_>;
            /// Whether its reply may have entries or values, and so be far larger than the command.
            pub fn returns_data(&self) -> bool;
        }
        match self {
            Self::XAdd(it) => one(&it.key), Named, Owner, it.id.version(), DENY_OOM, Planned, Whole, NO_DATA;
            Self::XTrim(it) => one(&it.key), Named, Owner, FIRST, ALLOW_OOM, Planned, Whole, NO_DATA;
            Self::XDel(it) => one(&it.key), Named, Owner, FIRST, ALLOW_OOM, Planned, slice_ids(&it.ids), NO_DATA;
            Self::XDelEx(it) => one(&it.key), Named, Owner, FIRST, ALLOW_OOM, Planned, slice_ids(&it.ids), NO_DATA;
            Self::XAckDel(it) => one(&it.target.key), Named, Owner, FIRST, ALLOW_OOM, Planned, slice_ids(&it.ids), NO_DATA;
            Self::XSetId(it) => one(&it.key), Named, Owner, FIRST, DENY_OOM, Planned, Whole, NO_DATA;
            Self::XGroupCreate(it) => one(&it.target.key), Named, Owner, FIRST, DENY_OOM, Planned, Whole, NO_DATA;
            Self::XGroupSetId(it) => one(&it.target.key), Named, Owner, FIRST, ALLOW_OOM, Planned, Whole, NO_DATA;
            Self::XGroupDestroy(it) => one(&it.key), Named, Owner, FIRST, ALLOW_OOM, Planned, Whole, NO_DATA;
            Self::XGroupCreateConsumer(it) => one(&it.key), Named, Owner, FIRST, DENY_OOM, Planned, Whole, NO_DATA;
            Self::XGroupDelConsumer(it) =>
                one(&it.key), Named, Owner, FIRST, ALLOW_OOM, Planned, Removal(Slice::DeleteConsumer(it.clone())), NO_DATA;
            Self::XReadGroup(it) =>
                RequestKeys::ReadGroup(it.streams.iter()), Named, CommandSpread::ReadGroup(it), FIRST, ALLOW_OOM,
                Planned, slice_read(it), DATA;
            Self::XAck(it) => one(&it.target.key), Named, Owner, FIRST, ALLOW_OOM, Planned, Whole, NO_DATA;
            Self::XClaim(it) => one(&it.target.key), Named, Owner, FIRST, ALLOW_OOM, Planned, Whole,
                it.reply == ClaimReply::Entries;
            Self::XAutoClaim(it) => one(&it.target.key), Named, Owner, FIRST, ALLOW_OOM, Planned, slice_claim(it),
                it.reply == ClaimReply::Entries;
            Self::XNack(it) =>
                one(&it.target.key), Named, Owner, if it.details.needs_policy() { ACCOUNTS } else { FIRST }, ALLOW_OOM, Planned, Whole, NO_DATA;
            Self::XCfgSet(it) => one(&it.key), Named, Owner, FIRST, ALLOW_OOM, Planned, Whole, NO_DATA;
            Self::XIdmpRecord(it) => one(&it.key), Named, Owner, FIRST, ALLOW_OOM, Planned, Whole, NO_DATA;
            Self::XDelDamaged(it) => one(&it.key), Named, Owner, ACCOUNTS, ALLOW_OOM, Planned, Whole, NO_DATA;
            Self::Value(it) => one(&it.key), Named, Owner, it.write.properties().version, it.write.properties().needs_memory,
                Planned, Whole, it.write.properties().returned > 0;
            Self::MultiKey(it) => it.keys(), Named, spread_of(it), it.version(), it.needs_memory(), Planned, Whole,
                matches!(**it, MultiKeyWrite::Pop(_) | MultiKeyWrite::MoveItem { .. });
            // Each of its calls is checked for memory.
            Self::Script(it) => it.routing_keys(), Named, Owner, SCRIPTS, ALLOW_OOM, Planned, Whole, DATA;
            Self::Evaluated(it) => it.keys(), Named, Owner, SCRIPTS, ALLOW_OOM, Planned, Whole, DATA;
            Self::Packed(_) => Keyless, Database(None), Everywhere, LONG_SCRIPTS, ALLOW_OOM, Planned, Whole, NO_DATA;
            Self::ScriptTime(_) => Keyless, Named, Everywhere, LONG_SCRIPTS, ALLOW_OOM, Exempt, Whole, NO_DATA;
            Self::Publish(_) => Keyless, Named, Everywhere, LOGGED_MESSAGES, ALLOW_OOM, Exempt, Whole, NO_DATA;
            Self::Lock(it) =>
                RequestKeys::List(it.keys.iter()), Named, Owner, VALUES, matches!(it.action, LockAction::Acquire(_)), Planned, Whole, NO_DATA;
            Self::Delete(keys) =>
                RequestKeys::List(keys.iter()), Named, CommandSpread::Delete(keys), FIRST, ALLOW_OOM, Planned, Whole, NO_DATA;
            Self::Expire(it) => one(&it.key), Named, Owner, FIRST, ALLOW_OOM, Planned, Whole, NO_DATA;
            Self::Persist(key) => one(key), Named, Owner, FIRST, ALLOW_OOM, Planned, Whole, NO_DATA;
            Self::Rename(it) => two(&it.from, &it.to), Named, Owner, FIRST, ALLOW_OOM, Planned, Whole, NO_DATA;
            Self::Copy(it) => two(&it.from, &it.to), Named, Owner, FIRST, DENY_OOM, Planned, Whole, NO_DATA;
            Self::Restore(it) => one(&it.key), Named, Owner, FIRST, DENY_OOM, Planned, Whole, NO_DATA;
            Self::Load(it) => one(&it.key), Named, Owner, BACKUPS, DENY_OOM, Planned, Whole, NO_DATA;
            Self::Merge(it) => two(&it.from, &it.to), Named, Owner, it.version(), ALLOW_OOM, Planned, Whole, NO_DATA;
            Self::FlushDatabase(database) =>
                Keyless, Database(Some(*database)), Everywhere, FIRST, ALLOW_OOM, Planned,
                Removal(Slice::Flush { database: *database, from: KeyPosition::START }), NO_DATA;
            Self::FlushAll => Keyless, Database(None), Everywhere, FIRST, ALLOW_OOM, Planned, Whole, NO_DATA;
            Self::Configure(_) => Keyless, Named, Everywhere, FIRST, ALLOW_OOM, Exempt, Whole, NO_DATA;
            Self::Bound(it) => Keyless, Named, Everywhere, it.version(), ALLOW_OOM, Exempt, Whole, NO_DATA;
            Self::Version(_) => Keyless, Named, Everywhere, MACHINE_VERSION, ALLOW_OOM, Exempt, Whole, NO_DATA;
            Self::Refused(..) => Keyless, Named, Everywhere, HISTORY, ALLOW_OOM, Planned, Whole, NO_DATA;
            Self::Amend(_) => Keyless, Named, Everywhere, ACCOUNTS, ALLOW_OOM, Exempt, Whole, NO_DATA;
            Self::Erase(_) => Keyless, Named, Everywhere, ACCOUNTS, ALLOW_OOM, Exempt, Whole, NO_DATA;
            Self::ResetTime(_) => Keyless, Named, Everywhere, TIME_RESET, ALLOW_OOM, Exempt, Whole, NO_DATA;
            Self::ClusterInfo(_) => Keyless, Named, Everywhere, QUEUES, ALLOW_OOM, Exempt, Whole, NO_DATA;
            Self::Standby(it) =>
                it.keys(), Named, if it.is_staging() { Owner } else { Everywhere }, it.version(), it.needs_memory(),
                if it.is_staging() { Planned } else { Exempt }, Whole, NO_DATA;
            Self::SetRole(_) => Keyless, Named, Everywhere, STANDBY, ALLOW_OOM, Exempt, Whole, NO_DATA;
            Self::Migration(_) => Keyless, Named, Everywhere, RESHARDING, ALLOW_OOM, Exempt, Whole, NO_DATA;
            Self::Queue(it) => one(it.key()), Named, Owner, it.version(), it.needs_memory(), Planned, Whole, NO_DATA;
            Self::Slice(it) => it.keys(), it.reach(), it.spread(), it.version(), ALLOW_OOM, Planned, Whole, DATA;
            Self::Transaction(it) =>
                it.keys(), Steps(it), CommandSpread::Transaction(it), it.version(), it.needs_memory(), Planned, Whole, it.steps.iter().any(Step::returns_data);
            Self::Outbox(it) =>
                it.keys(), it.reach(), Shard(it.shard()), it.version(), it.needs_memory(), it.fence(), Whole, DATA;
        }
    }

    /// Whether it is refused while this database is at a limit.
    pub fn grows(&self, full: FullDatabase) -> bool {
        let grows = |part: &Transaction| part.commands().any(|command| command.grows(full));
        match self {
            Self::Transaction(transaction) => grows(transaction),
            Self::Copy(copy) => copy.to.database() == full.database,
            Self::Outbox(command) => match &**command {
                OutboxCommand::Post { own, others, .. } => {
                    grows(own)
                        || others
                            .iter()
                            .flat_map(|(_, part)| Transaction::unpack(part))
                            .any(|part| grows(&part))
                }
                OutboxCommand::BeginMove { moved, .. } | OutboxCommand::PostStream(_, moved) => {
                    moved.kind == MoveKind::Copy && moved.to.database() == full.database
                }
                _ => false,
            },
            _ => self.needs_memory() && self.keys().any(|key| full.refuses_growth_of(key)),
        }
    }

    /// Whether it is refused if one of its keys holds a value. A dead letter is never refused.
    pub fn needs_streams(&self) -> bool {
        match self {
            Self::Value(_)
            | Self::MultiKey(_)
            | Self::Script(_)
            | Self::Evaluated(_)
            | Self::Packed(_)
            | Self::Lock(_)
            | Self::Delete(_)
            | Self::Expire(_)
            | Self::Persist(_)
            | Self::Rename(_)
            | Self::Copy(_)
            | Self::Restore(_)
            | Self::Load(_)
            | Self::Merge(_)
            | Self::Standby(_)
            | Self::Transaction(_)
            | Self::Outbox(_) => false,
            Self::Queue(command) => {
                !command.carries_dead_letter() && !matches!(**command, QueueCommand::ImportWrite { .. })
            }
            _ => true,
        }
    }

    /// Whether it changes keys for a client. Housekeeping does not, nor does the completion of work that a shard has accepted.
    pub fn is_client_write(&self) -> bool {
        if let Self::Transaction(transaction) = self {
            return transaction.commands().any(Self::is_client_write);
        }
        if let Self::Queue(command) = self {
            return !command.carries_dead_letter()
                && !matches!(**command, QueueCommand::Suspend { .. } | QueueCommand::SetDamaged { .. });
        }
        if let Self::Outbox(command) = self {
            if let OutboxCommand::Post { own, others, .. } = &**command {
                let writes = |part: &Transaction| part.commands().any(Self::is_client_write);
                return writes(own)
                    || others
                        .iter()
                        .flat_map(|(_, part)| Transaction::unpack(part))
                        .any(|part| writes(&part));
            }
            return matches!(**command, OutboxCommand::BeginMove { .. } | OutboxCommand::PostStream(..));
        }
        // Each call of a script is checked by itself.
        !matches!(self, Self::Script(_) | Self::Refused(..) | Self::Standby(_)) && self.fence() != Exempt
    }

    /// Whether it takes elements or entries that no other client gets afterwards: a pop, or a read with NOACK. Of a read in slices, only
    /// the first counts.
    #[inline]
    pub fn consumes(&self) -> bool {
        match self {
            Self::Value(it) => matches!(
                it.write,
                ValueWrite::List(ListWrite::Pop(..))
                    | ValueWrite::Set(SetWrite::Pop(..))
                    | ValueWrite::SortedSet(SortedSetWrite::PopMin(..) | SortedSetWrite::PopMax(..))
            ),
            Self::MultiKey(it) => matches!(**it, MultiKeyWrite::Pop(_) | MultiKeyWrite::MoveItem { .. }),
            Self::XReadGroup(it) => it.acknowledgement == Acknowledgement::Implicit,
            Self::Slice(it) => {
                matches!(&**it, Slice::Read { read, progress: ReadProgress::START } if read.acknowledgement == Acknowledgement::Implicit)
            }
            Self::Transaction(it) => it.commands().any(Self::consumes),
            Self::Outbox(it) if let OutboxCommand::Post { own, others, .. } = &**it => {
                let consumes = |part: &Transaction| part.commands().any(Self::consumes);
                consumes(own)
                    || others
                        .iter()
                        .flat_map(|(_, part)| Transaction::unpack(part))
                        .any(|part| consumes(&part))
            }
            _ => false,
        }
    }

    /// The id of the import whose transaction or move this is. See [`QueueCommand::ImportWrite`].
    pub fn import(&self) -> Option<u64> {
        if let Self::Transaction(transaction) = self {
            transaction.steps.first()?.import()
        } else if let Self::Outbox(command) = self
            && let OutboxCommand::Post { own, .. } = &**command
        {
            own.steps.first()?.import()
        } else if let Self::Outbox(command) = self
            && let OutboxCommand::BeginFollowerMove { follower, .. } = **command
        {
            Some(follower)
        } else {
            None
        }
    }

    /// Lets `change` edit the transaction that the command applies at its shard. Returns whether it has one.
    pub fn change_transaction(&mut self, change: impl FnOnce(&mut Transaction)) -> bool {
        if let Self::Transaction(transaction) = self {
            change(transaction);
        } else if let Self::Outbox(command) = self
            && let OutboxCommand::Post { own, .. } = &mut **command
        {
            change(own);
        } else if let Self::Outbox(command) = self
            && let OutboxCommand::Receive { part, .. }
            | OutboxCommand::Deliver { message: InboxMessage::Part(part), .. } = &mut **command
            && let Ok(mut transaction) = Transaction::unpack(part)
        {
            change(&mut transaction);
            *part = transaction.pack();
        } else {
            return false;
        }
        true
    }
}

impl Slice {
    table! {
        columns {
            fn keys(&self) -> RequestKeys<'_>;
            fn reach(&self) -> Reach<'_>;
            fn spread(&self) -> CommandSpread<'_>;
            fn version(&self) -> u32;
        }
        match self {
            Self::DeleteConsumer(it) => one(&it.key), Named, Owner, SLICES;
            Self::Trim { trim, .. } => one(&trim.key), Named, Owner, SLICES;
            Self::BoundedTrim { trim, .. } => one(&trim.key), Named, Owner, ACCOUNTS;
            Self::Flush { database, .. } => Keyless, Database(Some(*database)), Everywhere, SLICES;
            Self::Read { read, .. } => RequestKeys::ReadGroup(read.streams.iter()), Named, Owner, SLICES;
        }
    }
}

impl OutboxCommand {
    table! {
        columns {
            fn keys(&self) -> RequestKeys<'_>;
            fn reach(&self) -> Reach<'_>;
            /// The shard that applies this command.
            pub fn shard(&self) -> ShardId;
            fn version(&self) -> u32;
            /// Whether it is refused while memory is short. A message is never refused once it is posted, because its sender has
            /// already committed to it.
            fn needs_memory(&self) -> bool;
            fn fence(&self) -> Fence;
        }
        match self {
            Self::Post { from, own, others } =>
                own.keys(), Steps(own), *from, OUTBOX, own.needs_memory() || any_needs_memory(others),
                Fence::CrossShard(others.iter().map(|(to, _)| *to).collect());
            Self::BeginMove { shard_pair, moved, .. } =>
                one(&moved.from), Named, shard_pair.from, ORDERED_OUTBOX, moved.kind == MoveKind::Copy,
                Fence::CrossShard(vec![shard_pair.to]);
            Self::BeginFollowerMove { shard_pair, moved, .. } =>
                one(&moved.from), Named, shard_pair.from, STANDBY, ALLOW_OOM, Fence::CrossShard(vec![shard_pair.to]);
            Self::PostStream(shard_pair, moved) =>
                one(&moved.from), Named, shard_pair.from, OUTBOX, moved.kind == MoveKind::Copy,
                Fence::CrossShard(vec![shard_pair.to]);
            Self::Lease { shard, .. } => Keyless, Named, *shard, ORDERED_OUTBOX, ALLOW_OOM, Fence::CrossShard(Vec::new());
            Self::Release { shard, .. } => Keyless, Named, *shard, ORDERED_OUTBOX, ALLOW_OOM, Exempt;
            Self::Collect { shard, .. } => Keyless, Named, *shard, ORDERED_OUTBOX, ALLOW_OOM, Exempt;
            Self::Resume(resume) => Keyless, Named, resume.shard, ACCOUNTS, ALLOW_OOM, Exempt;
            Self::Expedite(shard_pair) => Keyless, Named, shard_pair.from, ORDERED_OUTBOX, ALLOW_OOM, Exempt;
            Self::Deliver { message_id: id, .. } => Keyless, Named, id.shard_pair.to, ORDERED_OUTBOX, ALLOW_OOM, Exempt;
            Self::Decide { message_id: id, .. } => Keyless, Named, id.shard_pair.from, ORDERED_OUTBOX, ALLOW_OOM, Exempt;
            Self::Receive { message_id: id, .. } => Keyless, Named, id.shard_pair.to, OUTBOX, ALLOW_OOM, Exempt;
            Self::ReceivePiece { message_id: id, .. } => Keyless, Named, id.shard_pair.to, OUTBOX, ALLOW_OOM, Exempt;
            Self::AttachStream { message_id: id, .. } => Keyless, Named, id.shard_pair.to, ACCOUNTS, ALLOW_OOM, Exempt;
            Self::CommitStream { message_id: id, .. } => Keyless, Named, id.shard_pair.to, ACCOUNTS, ALLOW_OOM, Exempt;
            Self::Acknowledge { message_id: id, .. } => Keyless, Named, id.shard_pair.from, OUTBOX, ALLOW_OOM, Exempt;
        }
    }
}

impl QueueCommand {
    table! {
        columns {
            pub fn key(&self) -> &StreamKey;
            pub fn version(&self) -> u32;
            /// Whether it carries a dead letter, of which the sender has no other copy.
            pub fn carries_dead_letter(&self) -> bool;
            fn needs_memory(&self) -> bool;
        }
        match self {
            Self::SetGroupPolicy { target, change } => &target.key, change.version(), false, ALLOW_OOM;
            Self::SetStreamPolicy { idempotence, change } => &idempotence.key, change.version(), false, ALLOW_OOM;
            Self::ConnectionClosed { target, .. } => &target.key, QUEUES, false, ALLOW_OOM;
            Self::AddDeadLetter { key, .. } => key, QUEUES, true, ALLOW_OOM;
            Self::Redrive { key, .. } => key, ACCOUNTS, false, ALLOW_OOM;
            Self::RequeueJob { target, .. } => &target.key, ACCOUNTS, true, ALLOW_OOM;
            Self::TakeDeadLetters { key, .. } => key, QUEUES, false, ALLOW_OOM;
            Self::Requeue { target, .. } => &target.key, QUEUES, true, ALLOW_OOM;
            Self::Suspend { key, .. } => key, QUEUES, false, ALLOW_OOM;
            Self::SetDamaged { key, .. } => key, ACCOUNTS, false, ALLOW_OOM;
            Self::SetImporting { key, is_importing } => key, ACCOUNTS, false, *is_importing;
            Self::ImportRow { key, .. } => key, ACCOUNTS, false, DENY_OOM;
            Self::ImportWrite { key, .. } => key, STANDBY, false, ALLOW_OOM;
            Self::SetIdentity { key, .. } => key, STANDBY, false, ALLOW_OOM;
        }
    }
}

impl Step {
    table! {
        columns {
            pub fn keys(&self) -> RequestKeys<'_>;
            pub fn reach(&self) -> Reach<'_>;
            pub fn version(&self) -> u32;
            pub fn returns_data(&self) -> bool;
        }
        match self {
            Self::Command(it) => it.keys(), it.reach(), it.version(), it.returns_data();
            Self::Query(it) => it.keys(), it.reach(), it.version(), it.reply_size() != ReplySize::Fixed;
        }
    }
}

fn two<'a>(from: &'a StreamKey, to: &'a StreamKey) -> RequestKeys<'a> {
    RequestKeys::Two([from, to].into_iter())
}

fn spread_of(write: &MultiKeyWrite) -> CommandSpread<'_> {
    if let MultiKeyWrite::SetStrings(pairs) = write { CommandSpread::Strings(pairs) } else { Owner }
}

fn any_needs_memory(parts: &[(ShardId, Bytes)]) -> bool {
    parts.iter().flat_map(|(_, part)| Transaction::unpack(part)).any(|part| part.needs_memory())
}

fn slice_ids(ids: &[EntryId]) -> Slicing<'_> {
    if ids.len() as u64 > SLICE_ENTRIES { Slicing::Ids } else { Whole }
}

fn slice_claim(claim: &XAutoClaim) -> Slicing<'_> {
    if claim.count > SLICE_ENTRIES { Slicing::Claim(claim) } else { Whole }
}

/// Decides how a read can be sliced. A stream that is named twice makes the reads depend on each other.
fn slice_read(read: &XReadGroup) -> Slicing<'_> {
    let keys = || read.streams.iter().map(|(key, _)| key).collect::<BTreeSet<_>>();
    let is_large = [read.count, read.budget.entries].into_iter().flatten().all(|count| count > SLICE_ENTRIES);
    if is_large && keys().len() == read.streams.len() { Slicing::Read(read) } else { Whole }
}
