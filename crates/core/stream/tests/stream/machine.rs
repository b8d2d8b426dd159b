//! Rules of the machine that concern more than one command: sessions, transactions, expiry, waiting,
//! scanning, snapshots.

mod backups;
mod blocks;
mod bounds;
mod claiming;
mod erasure;
mod expiry;
mod heavy;
mod history;
mod lost;
mod moving;
mod outbox;
mod outbox_v2;
mod recovery;
mod scores;
mod sessions;
mod sharing;
mod sizes;
mod snapshots;
mod tally;
mod transactions;
mod waiting;

use std::sync::Arc;

use bytes::Bytes;
use rivermark_commands::command::*;
use rivermark_commands::{Batch, Command, Fields, NoBlobs, Outcome, Part, PartBuilder, PartOutcome};
use rivermark_stream::invariants::check;
use rivermark_stream::{Applied, LeavingStream, Machine, StreamPieces};
use rivermark_types::{ConsumerName, DatabaseIndex, EntryId, GroupName, SessionId, StreamKey, UnixMillis};

use crate::fresh::AllFresh;

fn key(name: &'static str) -> StreamKey {
    StreamKey::new(DatabaseIndex::new(0).expect("database 0 exists"), Bytes::from_static(name.as_bytes()))
}

fn group(name: &'static str) -> GroupName {
    GroupName::new(Bytes::from_static(name.as_bytes()))
}

fn id(ms: u64) -> EntryId {
    EntryId::new(ms, 0)
}

fn at(ms: u64) -> UnixMillis {
    UnixMillis::new(ms)
}

fn xadd(name: &'static str) -> Command {
    Command::XAdd(XAdd {
        key: key(name),
        missing_key: MissingKey::Create,
        trim: None,
        id: NewEntryId::Auto,
        fields: Fields::from_pairs([(&b"f"[..], &b"v"[..])]),
    })
}

fn xgroup_create(name: &'static str, start: GroupStart) -> Command {
    Command::XGroupCreate(XGroupCreate {
        target: GroupRef { key: key(name), group: group("g") },
        start,
        missing_key: MissingKey::Create,
        entries_read: None,
    })
}

fn xreadgroup(name: &'static str, count: u64) -> Command {
    Command::XReadGroup(XReadGroup {
        group: group("g"),
        consumer: ConsumerName::new(Bytes::from_static(b"c")),
        count: Some(count),
        budget: ReadBudget::UNLIMITED,
        claim_min_idle_ms: None,
        acknowledgement: Acknowledgement::Explicit,
        streams: vec![(key(name), GroupReadFrom::New)],
        connection: None,
    })
}

fn expire_in(name: &'static str, ms: i64) -> Command {
    Command::Expire(Expire {
        key: key(name),
        deadline: Deadline::InMs(ms),
        condition: ExpireCondition::Always,
        existing_only: ExistingOnly::No,
    })
}

fn part(session: u64, first_sequence: u64, acknowledged_below: u64, commands: &[Command]) -> Part {
    let mut part = PartBuilder::new(SessionId::new(session), first_sequence, acknowledged_below);
    for command in commands {
        part.push(command);
    }
    part.finish()
}

fn apply_parts(machine: &mut Machine, stamp: u64, parts: Vec<Part>) -> Applied {
    let applied = machine.apply(&Batch { stamp: at(stamp).into(), parts });
    check(machine, &NoBlobs).expect("the invariants hold");
    applied
}

/// Applies commands without a session.
fn apply(machine: &mut Machine, stamp: u64, commands: &[Command]) -> Applied {
    apply_parts(machine, stamp, vec![part(0, 0, 0, commands)])
}

fn outcomes(applied: Applied) -> Vec<Outcome> {
    match applied.parts.into_iter().next() {
        Some(PartOutcome::Applied(outcomes)) => outcomes,
        other => panic!("not applied: {other:?}"),
    }
}

fn pieces_of(stream: &Arc<LeavingStream>) -> impl Iterator<Item = Bytes> + use<> {
    let mut pieces = StreamPieces::new(Arc::clone(stream));
    std::iter::from_fn(move || pieces.next(&NoBlobs).expect("nothing is cold"))
}
