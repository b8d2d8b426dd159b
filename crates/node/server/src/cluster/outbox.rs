//! Takes the parcels of the shards that this node leads to their receivers.
//!
//! Moves are taken at once. Parts of transactions are left to the router that posted them, unless it is late. Receivers
//! apply each parcel once, so it does no harm if the router, or a former leader, is on its way with the same one.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use rivermark_commands::command::{
    Carrier, MemoryCheck, Message, MoveTarget, ParcelId, Reservation, Transfer,
};
use rivermark_commands::{Outcome, Query, Rejection};
use rivermark_shards::{Unavailable, pause_after};
use rivermark_stream::{LeavingStream, Machine, Parcel};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use crate::cluster::handle::ClusterView;
use crate::cluster::shards::Shards;

/// A router is late if its parcel is in the outbox in two rounds in a row.
const ROUND_EVERY: Duration = Duration::from_millis(500);
/// If a message is queued at its receiver for this long, the router of an earlier one has probably died.
pub const OVERDUE_AFTER: Duration = Duration::from_millis(50);
/// A smaller stream can exceed a limit by no more than an ordinary write does.
const RECHECKED_BYTES_MIN: u64 = 64 * 1024;
/// How many parcels of a lane may be under way.
const PARCELS_MAX: usize = 4096;

/// Runs until the node stops.
pub async fn run(cluster: Arc<ClusterView>, shards: Arc<Shards>, stopping: CancellationToken) {
    let mut rounds = cluster.raft.ticks(ROUND_EVERY);
    let (mut schedule, mut trips) = (Schedule::default(), FuturesUnordered::new());
    loop {
        let due = tokio::select! {
            _ = rounds.tick() => schedule.round(owed(&shards)),
            () = shards.host.stream_posted.notified() => schedule.take(owed(&shards), |_| false),
            () = shards.host.parts_overdue.notified() => schedule.take(owed(&shards), |_| true),
            Some(parcel) = trips.next() => {
                schedule.under_way.remove(&parcel);
                continue;
            }
            () = stopping.cancelled() => return,
        };
        trips.extend(due.into_iter().map(|(id, parcel)| trip(&shards, id, parcel)));
    }
}

type Parcels = Vec<(ParcelId, Parcel)>;

fn owed(shards: &Shards) -> Parcels {
    let led = shards.host.led().into_iter();
    led.flat_map(|replica| replica.with_machine(|machine: &Machine| machine.owed(PARCELS_MAX))).collect()
}

#[derive(Default)]
struct Schedule {
    /// What was owed in the last round.
    seen: BTreeSet<ParcelId>,
    under_way: BTreeSet<ParcelId>,
}

impl Schedule {
    fn round(&mut self, owed: Parcels) -> Parcels {
        let late = std::mem::replace(&mut self.seen, owed.iter().map(|(id, _)| *id).collect());
        self.take(owed, |id| late.contains(id))
    }

    fn take(&mut self, mut owed: Parcels, is_late: impl Fn(&ParcelId) -> bool) -> Parcels {
        owed.retain(|(id, parcel)| {
            (!matches!(parcel, Parcel::Part(_)) || is_late(id)) && self.under_way.insert(*id)
        });
        owed
    }
}

async fn trip(shards: &Shards, id: ParcelId, parcel: Parcel) -> ParcelId {
    if let Err(error) = carry(shards, id, parcel).await {
        tracing::debug!(parcel = ?id, %error, "a parcel stays in the outbox until the next round");
    }
    id
}

async fn carry(shards: &Shards, parcel: ParcelId, mut contents: Parcel) -> Result<(), Unavailable> {
    let began = Instant::now();
    let rejection = loop {
        match contents {
            Parcel::Part(part) => {
                break shards.deliver_part(parcel, part, Carrier::Courier).await.map(|_| None)?;
            }
            Parcel::Cancel => {
                let cancel =
                    Transfer::Deliver { parcel, message: Message::Cancel, carrier: Carrier::Courier };
                break shards.transfer(cancel).await.map(|_| None)?;
            }
            Parcel::Stream(stream) => break carry_stream(shards, parcel, &stream).await?,
            Parcel::Move(pending) => match reserve(shards, parcel, &pending.reservation).await? {
                Some(target) => drop(shards.transfer(Transfer::Decide { parcel, target }).await?),
                None => {
                    if began.elapsed() >= OVERDUE_AFTER {
                        shards.host.parts_overdue.notify_one();
                    }
                    sleep(pause_after(began.elapsed())).await;
                }
            },
        }
        // The router may have cancelled the move, and only the log knows which decision came first.
        let sender = shards.host.led().into_iter().find(|replica| replica.shard() == parcel.lane.from);
        match sender.and_then(|replica| replica.with_machine(|machine: &Machine| machine.parcel(parcel))) {
            Some(now) => contents = now,
            None => return Ok(()),
        }
    };
    shards.transfer(Transfer::Settle { parcel, rejection }).await.map(drop)
}

/// `None` while the reservation is queued.
async fn reserve(
    shards: &Shards,
    parcel: ParcelId,
    wanted: &Reservation,
) -> Result<Option<MoveTarget>, Unavailable> {
    let (shard, memory) = (parcel.lane.to, wanted.memory);
    // A stream that stays on the same nodes counts in the outbox. Counted twice, it would make other keys fail with OOM.
    let bytes = if memory == MemoryCheck::Enforce { wanted.bytes } else { 0 };
    let message = Message::Reserve(Reservation { bytes, ..wanted.clone() });
    let target =
        match shards.transfer(Transfer::Deliver { parcel, message, carrier: Carrier::Courier }).await? {
            Outcome::Integer(0) => MoveTarget::Missing,
            Outcome::Integer(_) => MoveTarget::Exists,
            Outcome::Rejected(rejection) => return Ok(Some(MoveTarget::Refused(rejection))),
            _ => return Ok(None),
        };
    // Other shards of the receiver's node may have reserved the same free memory. The last one to ask sees them all.
    let admission = Query::Admission { shard, keys: Vec::new(), memory };
    let fits = bytes < RECHECKED_BYTES_MIN || shards.ask_one(shard, admission).await? == Outcome::Done;
    Ok(Some(if fits { target } else { MoveTarget::Refused(Rejection::MoveContended) }))
}

async fn carry_stream(
    shards: &Shards,
    parcel: ParcelId,
    stream: &LeavingStream,
) -> Result<Option<Rejection>, Unavailable> {
    let mut arrived = 0;
    for (index, piece) in (0..).zip(stream.pieces()) {
        if index < arrived {
            tokio::task::yield_now().await;
            continue;
        }
        let (piece, occupied) = (piece.into(), stream.occupied());
        match shards.transfer(Transfer::ReceivePiece { parcel, index, piece, occupied }).await? {
            Outcome::Integer(pieces) => arrived = pieces.unsigned_abs(),
            Outcome::Done => return Ok(None),
            Outcome::Rejected(rejection) => return Ok(Some(rejection)),
            _ => break,
        }
    }
    Err(Unavailable::OutcomeUnknown)
}

#[cfg(test)]
mod tests {
    use rivermark_commands::command::Lane;
    use rivermark_types::ShardId;

    use super::*;

    #[test]
    fn a_part_is_taken_in_its_second_round_and_again_if_the_trip_failed() {
        let id = |number| ParcelId { lane: Lane { from: ShardId::new(1), to: ShardId::new(2) }, number };
        let round = |schedule: &mut Schedule, owed: &[u64]| -> Vec<u64> {
            let owed = owed.iter().map(|number| (id(*number), Parcel::Part("".into()))).collect();
            schedule.round(owed).iter().map(|(id, _)| id.number).collect()
        };
        let mut schedule = Schedule::default();
        assert!(round(&mut schedule, &[0, 1]).is_empty());
        assert_eq!(round(&mut schedule, &[1, 2]), [1]);
        assert_eq!(round(&mut schedule, &[1, 2]), [2]);
        schedule.under_way.remove(&id(1));
        assert_eq!(round(&mut schedule, &[1, 2]), [1]);
    }
}
