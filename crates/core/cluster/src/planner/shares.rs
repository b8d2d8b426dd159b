//! Decides which slots should change their shard: isolated ones first, then as few as give every shard its share.
//!
//! The largest shards stay, and the others give away everything. Each transfer lowers the number of slots that the staying shards
//! lack of their shares, and splitting off a temporary shard never raises it. So planning again after any transfer ends too.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use rivermark_types::{NodeId, ShardId, Slot};

use crate::slots::{SlotRange, SlotRanges};
use crate::topology::Topology;

/// How far a shard may be from an equal share of the slots.
const TOLERANCE_PERCENT: usize = 10;

/// Slots that should get another owner. The transfers of one plan do not depend on each other, except for [`Target::Later`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Transfer {
    pub(super) source: ShardId,
    pub(super) target: Target,
    pub(super) slots: SlotRanges,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Target {
    Shard(ShardId),
    /// A new shard on the source's nodes.
    New,
    /// The new shard of an earlier transfer.
    Later,
}

impl Target {
    pub(super) fn shard(self) -> Option<ShardId> {
        if let Self::Shard(shard) = self { Some(shard) } else { None }
    }
}

/// A shard with the slots that it has once the migrations in flight have ended.
struct Owner<'a> {
    id: Target,
    nodes: &'a [NodeId],
    slots: SlotRanges,
    count: usize,
    /// Zero if it is to give away everything.
    share: usize,
}

impl Owner<'_> {
    fn shared_nodes(&self, other: &Self) -> usize {
        self.nodes.iter().filter(|node| other.nodes.contains(node)).count()
    }

    fn lacks(&self) -> usize {
        self.share.saturating_sub(self.count)
    }

    fn give(&mut self, recipient: &mut Self, count: usize) -> Transfer {
        let Target::Shard(source) = self.id else { unreachable!("a new shard has no surplus") };
        let slots = choose_slots(&self.slots, &recipient.slots, count);
        self.slots = self.slots.without(&slots);
        self.count -= count;
        recipient.slots = recipient.slots.union(&slots);
        recipient.count += count;
        let target = recipient.id;
        if target == Target::New {
            recipient.id = Target::Later;
        }
        Transfer { source, target, slots }
    }
}

/// The transfers to the topology's goal, beyond the migrations in flight, and how many of them may begin before the others.
pub(super) fn transfers(topology: &Topology) -> (Vec<Transfer>, usize) {
    let goal = topology.goal();
    if goal.shards.is_none() && goal.isolate.is_empty() && goal.unisolate.is_empty() {
        return (Vec::new(), 0);
    }
    let is_apart = |owner: &Owner<'_>| {
        let sets = [&topology.isolated, &goal.isolate, &goal.unisolate];
        owner.count == 1 && owner.slots.iter().any(|slot| sets.iter().any(|set| set.contains(&slot)))
    };
    let (apart, mut pool): (Vec<_>, Vec<_>) = owners(topology).partition(is_apart);
    let mut transfers = isolate(&mut pool, &goal.isolate);
    transfers.extend(unisolate(apart, &mut pool, &goal.unisolate));
    let isolations = transfers.len();
    transfers.extend(goal.shards.map(|count| equalize(pool, count as usize)).unwrap_or_default());
    // The shares depend on how the isolations end.
    let ready = if isolations > 0 { isolations } else { transfers.len() };
    (transfers, ready)
}

fn owners(topology: &Topology) -> impl Iterator<Item = Owner<'_>> {
    let mut slots: BTreeMap<ShardId, SlotRanges> =
        topology.stream_shards().map(|shard| (shard.id, shard.slots.clone())).collect();
    for migration in topology.migrations() {
        slots.entry(migration.source).and_modify(|own| *own = own.without(&migration.slots));
        slots.entry(migration.target).and_modify(|own| *own = own.union(&migration.slots));
    }
    slots.into_iter().filter(|(_, slots)| !slots.is_empty()).map(|(id, slots)| Owner {
        id: Target::Shard(id),
        nodes: topology.replicas(id),
        count: slots.count(),
        slots,
        share: 0,
    })
}

fn isolate(pool: &mut [Owner<'_>], wanted: &BTreeSet<Slot>) -> Vec<Transfer> {
    let transfer = |slot: &Slot| {
        let owner = pool.iter_mut().find(|owner| owner.count > 1 && owner.slots.contains(*slot))?;
        let (Target::Shard(source), slots) = (owner.id, SlotRanges::from(*slot)) else { return None };
        owner.slots = owner.slots.without(&slots);
        owner.count -= 1;
        Some(Transfer { source, target: Target::New, slots })
    };
    wanted.iter().filter_map(transfer).collect()
}

fn unisolate<'a>(apart: Vec<Owner<'a>>, pool: &mut [Owner<'a>], wanted: &BTreeSet<Slot>) -> Vec<Transfer> {
    let leaving = apart.into_iter().filter(|owner| owner.slots.iter().any(|slot| wanted.contains(&slot)));
    let merge = |mut owner: Owner<'a>| {
        let recipient = pool
            .iter_mut()
            .min_by_key(|recipient| Reverse((owner.shared_nodes(recipient), touches(&owner, recipient))))?;
        Some(owner.give(recipient, 1))
    };
    leaving.filter_map(merge).collect()
}

fn equalize(mut pool: Vec<Owner<'_>>, count: usize) -> Vec<Transfer> {
    let total: usize = pool.iter().map(|owner| owner.count).sum();
    let tolerated = tolerated(total, count);
    pool.sort_by_key(|owner| Reverse(owner.count));
    let mut shares = (0..count).map(|rank| total / count + usize::from(rank < total % count));
    for (owner, share) in pool.iter_mut().zip(&mut shares) {
        owner.share = share;
    }
    let mut new_shares: Vec<usize> = shares.rev().collect();
    let (mut donors, mut recipients): (Vec<_>, Vec<_>) =
        pool.into_iter().partition(|owner| owner.count > owner.share);
    // A shard that has begun to move to its recipient keeps that recipient.
    donors.sort_by_cached_key(|donor| {
        let takes_all = |recipient: &&Owner<'_>| donor.share == 0 && fits(donor, recipient, &tolerated);
        (
            donor.share > 0,
            Reverse(recipients.iter().filter(takes_all).map(|recipient| donor.shared_nodes(recipient)).max()),
        )
    });
    let mut transfers = Vec::new();
    for donor in &mut donors {
        while donor.count > donor.share {
            let best = best_recipient(donor, &recipients, &tolerated);
            let is_beside =
                best.is_some_and(|best| donor.shared_nodes(&recipients[best]) == donor.nodes.len());
            let index = match (best, new_shares.pop_if(|_| !is_beside)) {
                (_, Some(share)) => {
                    let slots = SlotRanges::default();
                    recipients.push(Owner { id: Target::New, nodes: donor.nodes, slots, count: 0, share });
                    recipients.len() - 1
                }
                (Some(best), None) => best,
                (None, None) => break,
            };
            let recipient = &mut recipients[index];
            let is_whole = donor.share == 0 && fits(donor, recipient, &tolerated);
            let count = if is_whole { donor.count } else { recipient.lacks().min(donor.count - donor.share) };
            transfers.push(donor.give(recipient, count));
        }
    }
    transfers
}

fn tolerated(total: usize, shards: usize) -> RangeInclusive<usize> {
    let least = (total * (100 - TOLERANCE_PERCENT)).div_ceil(100 * shards);
    let most = total * (100 + TOLERANCE_PERCENT) / (100 * shards);
    least.min(total / shards)..=most.max(total.div_ceil(shards))
}

fn fits(donor: &Owner<'_>, recipient: &Owner<'_>, tolerated: &RangeInclusive<usize>) -> bool {
    recipient.lacks() > 0 && recipient.count + donor.count <= *tolerated.end()
}

/// Two shards that are both close enough to their shares are left alone.
fn best_recipient(
    donor: &Owner<'_>,
    recipients: &[Owner<'_>],
    tolerated: &RangeInclusive<usize>,
) -> Option<usize> {
    let must_give = donor.share == 0 || !tolerated.contains(&donor.count);
    let is_useful =
        |recipient: &Owner<'_>| recipient.lacks() > 0 && (must_give || !tolerated.contains(&recipient.count));
    let useful = recipients.iter().enumerate().filter(|(_, recipient)| is_useful(recipient));
    let best = useful.min_by_key(|(_, recipient)| {
        let takes_all = donor.share == 0 && fits(donor, recipient, tolerated);
        let shared_nodes = donor.shared_nodes(recipient);
        let is_beside = shared_nodes == donor.nodes.len();
        // Slots for other nodes are split off into a shard that may then choose another recipient. If the first recipient lacked only a
        // few slots, the donor would split off as few again and again.
        let split_off =
            if takes_all || is_beside { 0 } else { recipient.lacks().min(donor.count - donor.share) };
        Reverse((takes_all, is_beside, split_off, shared_nodes, recipient.lacks()))
    });
    best.map(|(index, _)| index)
}

fn touches(one: &Owner<'_>, other: &Owner<'_>) -> bool {
    one.slots.as_slice().iter().any(|range| is_after(*range, &other.slots) || is_before(*range, &other.slots))
}

fn is_after(range: SlotRange, others: &SlotRanges) -> bool {
    range.first().get().checked_sub(1).and_then(Slot::new).is_some_and(|slot| others.contains(slot))
}

fn is_before(range: SlotRange, others: &SlotRanges) -> bool {
    Slot::new(range.last().get() + 1).is_some_and(|slot| others.contains(slot))
}

/// Prefers ranges that join those of the recipient, then short ones, and cuts at most one. That keeps the slot map small.
fn choose_slots(own: &SlotRanges, recipients: &SlotRanges, mut count: usize) -> SlotRanges {
    let mut ranges = own.as_slice().to_vec();
    ranges.sort_by_key(|range| {
        (!is_after(*range, recipients) && !is_before(*range, recipients), range.count())
    });
    let cut = |range: SlotRange| {
        let taken = count.min(range.count());
        count -= taken;
        let first = range.first().get();
        let last = range.last().get();
        let span = u16::try_from(taken).ok()?.checked_sub(1)?;
        match is_after(range, recipients) {
            true => SlotRange::from_numbers(first, first + span),
            false => SlotRange::from_numbers(last - span, last),
        }
    };
    ranges.into_iter().map_while(cut).collect()
}
