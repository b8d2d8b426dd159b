//! Decides which shards execute a request, and how their outcomes are joined.
//!
//! Every command and query declares how it relates to shards ([`CommandSpread`], [`QuerySpread`]); the topology says
//! which shard owns which slot. A shard executes its part as if that were the whole request, and the plan's [`Join`]
//! knows where each part came from. Transactions, and streams that move between shards, have plans of their own.

mod join;
mod outbox;
pub(crate) mod route;
mod sequence;
pub(crate) mod streams;

use std::collections::BTreeSet;

use rivermark_cluster::Topology;
use rivermark_commands::command::{CommandSpread, MultiKeyWrite, ReadBudget, XReadGroup};
use rivermark_commands::query::{GroupsExist, QuerySpread, Total, XRead};
use rivermark_commands::{Command, Query};
use rivermark_types::{ShardId, Slot, StreamKey};

use self::join::Rule;
pub use self::join::{ApplyReport, IncompleteWrite, Join, PartResult};
pub use self::outbox::{TransactionPlan, colocated_keys, plan_move, plan_transaction};
pub use self::route::{needs_new_plan, route_of};
pub use self::sequence::GroupReadSequence;

/// A request, split by shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan<R> {
    /// At least one. No shard has more than one part.
    pub parts: Vec<(ShardId, R)>,
    /// Joins the outcomes of the parts.
    pub join: Join,
}

/// Why there is no plan for a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unroutable {
    #[error("the request must run on one shard, but concerns several")]
    CrossShard,
    /// As far as this node knows, the cluster has not been bootstrapped yet.
    #[error("the cluster has no shards yet")]
    NoShards,
}

/// Plans a command.
///
/// # Errors
/// [`Unroutable::CrossShard`] if several shards own the keys of a command that needs one. There is [`plan_transaction`] for
/// a transaction, [`plan_move`] for RENAME and COPY, and [`GroupReadSequence`] for XREADGROUP with a budget.
pub fn plan_command(command: Command, topology: &Topology) -> Result<Plan<Command>, Unroutable> {
    match command.spread() {
        CommandSpread::Owner => {
            let shard = only_shard(command.keys().map(StreamKey::slot), topology)?;
            Ok(single_shard(shard, command))
        }
        CommandSpread::Transaction(transaction) => {
            let parts = plan_transaction(transaction.clone(), topology)?.parts;
            let [(shard, only)] = parts.try_into().map_err(|_| Unroutable::CrossShard)?;
            Ok(single_shard(shard, Command::Transaction(only)))
        }
        CommandSpread::Shard(shard) => Ok(single_shard(shard, command)),
        CommandSpread::Delete(keys) => {
            Ok(join(by_shard(keys.iter().cloned(), topology)?, Command::Delete, |_| Rule::Sum))
        }
        CommandSpread::Strings(pairs) => {
            let part = |pairs| Command::MultiKey(Box::new(MultiKeyWrite::SetStrings(pairs)));
            Ok(join(by_shard(pairs.iter().cloned(), topology)?, part, |_| Rule::AllDone { keys: Vec::new() }))
        }
        CommandSpread::ReadGroup(read) => plan_group_read(read, topology),
        CommandSpread::Everywhere => {
            // A shard that is about to get its first slots must have the settings by then.
            let is_setting = matches!(command, Command::Configure(_) | Command::ClusterInfo(_));
            let targets =
                topology.migrations().iter().map(|migration| migration.target).filter(|_| is_setting);
            to_each(&command, owners(topology).chain(targets).collect(), Rule::AllDone { keys: Vec::new() })
        }
    }
}

/// The shard that owns all keys of a command. `None` if there are several, or if it has no keys.
pub fn sole_owner(command: &Command, topology: &Topology) -> Option<ShardId> {
    owner_of(command.keys(), topology)
}

/// The shard that owns all of these keys. `None` if there are several, or no keys.
pub fn owner_of<'a>(mut keys: impl Iterator<Item = &'a StreamKey>, topology: &Topology) -> Option<ShardId> {
    let owner = |key: &StreamKey| topology.shard_of(key.slot());
    keys.next().and_then(owner).filter(|first| keys.all(|key| owner(key) == Some(*first)))
}

/// A budget cannot be divided among shards beforehand.
fn plan_group_read(read: &XReadGroup, topology: &Topology) -> Result<Plan<Command>, Unroutable> {
    let keys = read.streams.iter().map(|(key, _)| key.clone()).collect();
    let shares = by_shard(read.streams.iter().cloned(), topology)?;
    let budget = read.budget;
    if shares.len() > 1 && budget != ReadBudget::UNLIMITED {
        return Err(Unroutable::CrossShard);
    }
    let part = |streams| {
        let group = read.group.clone();
        let consumer = read.consumer.clone();
        Command::XReadGroup(XReadGroup { group, consumer, streams, ..*read })
    };
    Ok(join(shares, part, |positions| Rule::Streams { positions, keys, budget }))
}

/// Plans a query. A SCAN goes to the shard of its cursor's slot; the caller iterates over the shards.
///
/// # Errors
/// [`Unroutable::NoShards`].
pub fn plan_query(query: Query, topology: &Topology) -> Result<Plan<Query>, Unroutable> {
    match query.spread() {
        QuerySpread::Owner => {
            let shard = only_shard(query.keys().map(StreamKey::slot), topology)?;
            Ok(single_shard(shard, query))
        }
        QuerySpread::OfSlot(slot) => Ok(single_shard(owner(slot, topology)?, query)),
        QuerySpread::Shard(shard) => Ok(single_shard(shard, query)),
        // Each shard reads with the full budget; the excess is dropped when the parts are joined.
        QuerySpread::Read(&XRead { count, budget, ref streams }) => {
            let keys = streams.iter().map(|(key, _)| key.clone()).collect();
            let part = |streams| Query::XRead(XRead { count, budget, streams });
            let shares = by_shard(streams.iter().cloned(), topology)?;
            Ok(join(shares, part, |positions| Rule::Streams { positions, keys, budget }))
        }
        QuerySpread::GroupsExist(GroupsExist { group, keys }, query) => {
            let part = |keys| query(GroupsExist { group: group.clone(), keys });
            Ok(join(by_shard(keys.iter().cloned(), topology)?, part, |_| Rule::AllDone {
                keys: keys.clone(),
            }))
        }
        QuerySpread::Exists(keys) => {
            Ok(join(by_shard(keys.iter().cloned(), topology)?, Query::Exists, |_| Rule::Sum))
        }
        QuerySpread::KeyVersions(keys) => {
            let versions = |positions| Rule::Versions { positions };
            Ok(join(by_shard(keys.iter().cloned(), topology)?, Query::KeyVersions, versions))
        }
        QuerySpread::Strings(keys) => {
            Ok(join(by_shard(keys.iter().cloned(), topology)?, Query::Strings, |positions| Rule::Strings {
                positions,
            }))
        }
        QuerySpread::Everywhere(total) => to_each(
            &query,
            owners(topology).collect(),
            match total {
                Total::Sum => Rule::Sum,
                Total::Keys => Rule::Keys,
                Total::Counts => Rule::Counts,
            },
        ),
    }
}

/// Items of a request that belong to a key.
pub trait Keyed {
    fn key(&self) -> &StreamKey;
}

impl Keyed for StreamKey {
    fn key(&self) -> &StreamKey {
        self
    }
}

impl<T> Keyed for (StreamKey, T) {
    fn key(&self) -> &StreamKey {
        &self.0
    }
}

/// One shard's items, and their positions in the request.
pub struct Share<T> {
    pub shard: ShardId,
    pub items: Vec<T>,
    positions: Vec<u32>,
}

/// Groups items by the shard that owns their key. Shards are ordered by their first item in the request.
///
/// # Errors
/// [`Unroutable::NoShards`].
pub fn by_shard<T: Keyed>(
    items: impl IntoIterator<Item = T>,
    topology: &Topology,
) -> Result<Vec<Share<T>>, Unroutable> {
    let mut shares: Vec<Share<T>> = Vec::new();
    for (position, item) in (0u32..).zip(items) {
        let shard = owner(item.key().slot(), topology)?;
        let known = shares.iter().position(|share| share.shard == shard);
        let at = known.unwrap_or_else(|| {
            shares.push(Share { shard, items: Vec::new(), positions: Vec::new() });
            shares.len() - 1
        });
        shares[at].items.push(item);
        shares[at].positions.push(position);
    }
    Ok(shares)
}

fn owner(slot: Slot, topology: &Topology) -> Result<ShardId, Unroutable> {
    topology.shard_of(slot).ok_or(Unroutable::NoShards)
}

/// The shard that owns all of these slots, of which there is at least one.
fn only_shard(mut slots: impl Iterator<Item = Slot>, topology: &Topology) -> Result<ShardId, Unroutable> {
    let first = slots.next().expect("the request names a key");
    let shard = owner(first, topology)?;
    for slot in slots {
        if owner(slot, topology)? != shard {
            return Err(Unroutable::CrossShard);
        }
    }
    Ok(shard)
}

fn join<T, R>(
    shares: Vec<Share<T>>,
    part: impl Fn(Vec<T>) -> R,
    rule: impl FnOnce(Vec<Vec<u32>>) -> Rule,
) -> Plan<R> {
    let mut positions = Vec::with_capacity(shares.len());
    let mut parts = Vec::with_capacity(shares.len());
    for share in shares {
        parts.push((share.shard, part(share.items)));
        positions.push(share.positions);
    }
    let rule = if parts.len() == 1 { Rule::Whole } else { rule(positions) };
    Plan { parts, join: Join(rule) }
}

fn owners(topology: &Topology) -> impl Iterator<Item = ShardId> {
    topology.slot_owners().map(|shard| shard.id)
}

fn to_each<R: Clone>(request: &R, shards: BTreeSet<ShardId>, rule: Rule) -> Result<Plan<R>, Unroutable> {
    let parts: Vec<_> = shards.into_iter().map(|shard| (shard, request.clone())).collect();
    let rule = match parts.len() {
        0 => return Err(Unroutable::NoShards),
        1 => Rule::Whole,
        _ => rule,
    };
    Ok(Plan { parts, join: Join(rule) })
}

fn single_shard<R>(shard: ShardId, request: R) -> Plan<R> {
    Plan { parts: vec![(shard, request)], join: Join(Rule::Whole) }
}

#[cfg(test)]
mod tests;
