//! Random commands about policies.

use rivermark_types::{BlobId, BlobRef};

use super::*;
use crate::command::MergeMode;
use crate::dead_letter::Origin;
use crate::policy::*;

pub(super) fn queue_command() -> impl Strategy<Value = Command> {
    let values =
        (group_ref(), consumer_ref(), fields(), any::<Option<u64>>(), any::<bool>(), option::of(bytes()));
    values.prop_flat_map(|(source, target, letter, number, flag, name)| {
        let key = target.key.clone();
        let steps = Some(Vec::from_iter(number));
        let group = GroupPolicyChange {
            ack_wait_ms: number,
            backoff_ms: steps,
            dead_letter: name.clone(),
            selection: selection(name.clone(), number, flag),
            ..Default::default()
        };
        let stream = StreamPolicyChange {
            retain_bytes: number,
            gap_error: Some(flag),
            full_error: number.map(|_| flag),
            delay_field: name,
            ..Default::default()
        };
        let default = DefaultPolicy {
            pattern: key.name().clone(),
            stream: stream.applied_to(&StreamPolicy::default()),
            group: group.applied_to(None).unwrap_or_default(),
        };
        let info =
            ClusterInfo { epoch: 7, owners: vec![(key.slot(), ShardId::new(2))], defaults: vec![default] };
        let idempotence = XCfgSet { key: key.clone(), duration_s: None, pairs_max: Some(1) };
        let start = EntryId::MIN;
        let reply = ClaimReply::Ids;
        let claim =
            XAutoClaim { target: target.clone(), min_idle_ms: 2, start, count: 2, reply, connection: number };
        let range = (EntryId::MIN, EntryId::MAX);
        let origins =
            vec![Origin { dead_letter: key.name().clone(), stream: source.key.name().clone(), ids: range }];
        let details =
            NackDetails { connection: number, delay_ms: number, reason: flag.then(|| key.name().clone()) };
        let nack = XNack {
            target: source.clone(),
            mode: NackMode::Fail,
            ids: vec![start],
            retry_count: number,
            force: Force::No,
            details,
        };
        let of_history = history_commands(&source, flag);
        let commands = [
            QueueCommand::Redrive { key: key.clone(), target: source.clone(), origins, ids: vec![start] },
            QueueCommand::RequeueJob { target: source.clone(), from: key.clone(), letter: letter.clone() },
            QueueCommand::SetDamaged { key: key.clone(), ranges: vec![range] },
            QueueCommand::SetGroupPolicy { target: source.clone(), change: group },
            QueueCommand::SetStreamPolicy { idempotence, change: stream },
            QueueCommand::ConnectionClosed { target, connection: number.unwrap_or(0) },
            QueueCommand::AddDeadLetter { key: key.clone(), source: source.clone(), letter: letter.clone() },
            QueueCommand::TakeDeadLetters {
                key: key.clone(),
                source: source.clone(),
                ids: vec![EntryId::MAX],
            },
            QueueCommand::SetImporting { key: key.clone(), is_importing: flag },
            QueueCommand::SetIdentity {
                key: key.clone(),
                identity: rivermark_types::StreamIdentity { uid: u64::MAX, generation: 1 },
            },
            QueueCommand::ImportRow {
                key: key.clone(),
                table: crate::command::QueueTable::Jobs(source.group.clone()),
                id: EntryId::MAX,
                fields: flag.then(|| letter.clone()),
            },
            QueueCommand::Requeue { target: source, from: key.clone(), letter },
            QueueCommand::Suspend { key, is_suspended: flag },
        ];
        let others = [Command::ClusterInfo(Box::new(info)), Command::XAutoClaim(claim), Command::XNack(nack)];
        proptest::sample::select([&commands.map(Command::from)[..], &others, &of_history].concat())
    })
}

fn selection(order_field: Option<Bytes>, max_queued: Option<u64>, is_path: bool) -> SelectionChange {
    let order = if is_path { Notation::Path } else { Notation::Field };
    SelectionChange {
        order_field,
        max_queued,
        filter: None,
        notations: Notations { order, ..Notations::default() },
    }
}

fn history_commands(source: &GroupRef, flag: bool) -> [Command; 5] {
    let key = &source.key;
    let start = EntryId::MIN;
    let message_id =
        MessageId { shard_pair: ShardPair { from: ShardId::new(1), to: ShardId::new(2) }, number: 3 };
    let amended = AmendedRange {
        key: key.clone(),
        is_arriving: flag,
        first: start,
        last: EntryId::MAX,
        entries: 4,
        delivered: vec![(source.group.clone(), u64::MAX)],
    };
    let blob = BlobRef { id: BlobId::new(5), fingerprint: u64::MAX };
    let erase = Erase {
        blocks: vec![(key.clone(), start)],
        sessions: vec![(SessionId::NONE, 6)],
        receipts: vec![message_id],
    };
    let counters = StreamCounters { last_id: EntryId::MAX, max_deleted_id: start, entries_added: 8 };
    let merge = Merge {
        from: key.clone(),
        counters,
        records: 2,
        to: key.clone(),
        first_id: flag.then_some(start),
        mode: if flag { MergeMode::DryRun } else { MergeMode::KeepGroups },
        deadline: None,
    };
    [
        Command::Merge(Box::new(merge)),
        Command::XDelDamaged(XDelDamaged { key: key.clone(), start, end: EntryId::MAX }),
        Command::Amend(Box::new(Amend { index: 7, blob, ranges: vec![amended] })),
        Command::Erase(Box::new(erase)),
        Command::ResetTime(crate::command::ResetTime { epoch: 1, back_ms: 3_600_000 }),
    ]
}
