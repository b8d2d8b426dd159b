//! Encodes goals, their changes and steps, and what bears on them: zones and colocated keys.

use rivermark_types::{NodeId, ShardId, UnixMillis};

use super::migration::{read_slot, read_transfer, write_transfer};
use crate::codec::{DecodeError, Reader, Writer};
use crate::colocation::Colocation;
use crate::goal::{ConfiguredGoal, Departure, Goal, GoalChange, GoalRequest, Step};

pub(super) fn write_goal(writer: &mut Writer, goal: &Goal) {
    goal.nodes.into_iter().for_each(|count| writer.number(1, count));
    if goal.rebalance {
        writer.number(2, 1);
    }
    for (node, departure) in &goal.departures {
        writer.message(3, |w| write_departure(w, *node, *departure));
    }
    goal.shards.into_iter().for_each(|count| writer.number(4, count.into()));
    goal.isolate.iter().for_each(|slot| writer.number(5, slot.get().into()));
    goal.unisolate.iter().for_each(|slot| writer.number(6, slot.get().into()));
    goal.gaps.iter().for_each(|node| writer.number(7, node.get()));
    goal.exempt.iter().for_each(|node| writer.number(8, node.get()));
    goal.replication.into_iter().for_each(|count| writer.number(9, count.into()));
}

pub(super) fn read_goal(mut reader: Reader<'_>) -> Result<Goal, DecodeError> {
    let mut goal = Goal::default();
    while let Some((tag, field)) = reader.next()? {
        match tag {
            1 => goal.nodes = Some(field.number()?),
            2 => goal.rebalance = field.number()? != 0,
            3 => goal.departures.extend([read_departure(field.message()?)?]),
            4 => goal.shards = Some(field.narrow()?),
            5 => goal.isolate.extend([read_slot(field)?]),
            6 => goal.unisolate.extend([read_slot(field)?]),
            7 => goal.gaps.extend([NodeId::new(field.number()?)]),
            8 => goal.exempt.extend([NodeId::new(field.number()?)]),
            9 => goal.replication = Some(field.narrow()?),
            _ => reader.unknown("goal field", tag)?,
        }
    }
    Ok(goal)
}

fn write_departure(writer: &mut Writer, node: NodeId, departure: Departure) {
    writer.number(1, node.get());
    match departure {
        Departure::Drain => {}
        Departure::Remove => writer.message(2, |_| {}),
        Departure::ReplaceWith(successor) => writer.number(3, successor.get()),
    }
}

fn read_departure(mut reader: Reader<'_>) -> Result<(NodeId, Departure), DecodeError> {
    let (mut node, mut departure) = (None, Departure::Drain);
    while let Some((tag, field)) = reader.next()? {
        match tag {
            1 => node = Some(NodeId::new(field.number()?)),
            2 => departure = Departure::Remove,
            3 => departure = Departure::ReplaceWith(NodeId::new(field.number()?)),
            _ => reader.unknown("departure field", tag)?,
        }
    }
    Ok((node.ok_or(DecodeError::Missing("node id"))?, departure))
}

pub(super) fn write_change(writer: &mut Writer, change: GoalChange) {
    match change {
        GoalChange::Scale(count) => writer.number(1, count),
        GoalChange::Rebalance => writer.message(2, |_| {}),
        GoalChange::Depart(node, departure) => writer.message(3, |w| write_departure(w, node, departure)),
        GoalChange::Cancel => writer.message(4, |_| {}),
        GoalChange::Reshard(count) => writer.number(5, count.into()),
        GoalChange::Isolate(slot) => writer.number(6, slot.get().into()),
        GoalChange::Unisolate(slot) => writer.number(7, slot.get().into()),
        GoalChange::ScaleWithShards { nodes, shards } => writer.message(8, |w| {
            w.number(1, nodes);
            w.number(2, shards.into());
        }),
        GoalChange::Replicate(count) => writer.number(9, count.into()),
    }
}

pub(super) fn read_change(mut reader: Reader<'_>) -> Result<GoalChange, DecodeError> {
    let (tag, field) = reader.next()?.ok_or(DecodeError::Missing("goal change"))?;
    match tag {
        _ if reader.next()?.is_some() => Err(DecodeError::Invalid("goal change")),
        1 => field.number().map(GoalChange::Scale),
        2 => Ok(GoalChange::Rebalance),
        3 => read_departure(field.message()?).map(|(node, departure)| GoalChange::Depart(node, departure)),
        4 => Ok(GoalChange::Cancel),
        5 => field.narrow().map(GoalChange::Reshard),
        6 => read_slot(field).map(GoalChange::Isolate),
        7 => read_slot(field).map(GoalChange::Unisolate),
        8 => read_scale_with_shards(field.message()?),
        9 => field.narrow().map(GoalChange::Replicate),
        _ => Err(DecodeError::Unknown { what: "goal change", number: tag }),
    }
}

pub(super) fn write_request(writer: &mut Writer, request: &GoalRequest) {
    writer.message(1, |w| write_change(w, request.change));
    writer.number(2, request.is_forced.into());
    if let Some(colocation) = &request.colocation {
        writer.text(3, colocation);
    }
}

pub(super) fn read_request(mut reader: Reader<'_>) -> Result<GoalRequest, DecodeError> {
    let (mut change, mut is_forced, mut colocation) = (None, false, None);
    while let Some((tag, field)) = reader.next()? {
        match tag {
            1 => change = Some(read_change(field.message()?)?),
            2 => is_forced = field.number()? != 0,
            3 => colocation = Some(field.text()?),
            _ => reader.unknown("goal request field", tag)?,
        }
    }
    Ok(GoalRequest { change: change.ok_or(DecodeError::Missing("goal change"))?, is_forced, colocation })
}

fn read_scale_with_shards(mut reader: Reader<'_>) -> Result<GoalChange, DecodeError> {
    let (mut nodes, mut shards) = (None, None);
    while let Some((tag, field)) = reader.next()? {
        match tag {
            1 => nodes = Some(field.number()?),
            2 => shards = Some(field.narrow()?),
            _ => reader.unknown("scale field", tag)?,
        }
    }
    Ok(GoalChange::ScaleWithShards {
        nodes: nodes.ok_or(DecodeError::Missing("number of nodes"))?,
        shards: shards.ok_or(DecodeError::Missing("number of shards"))?,
    })
}

/// The tag of each step is its kind.
pub(super) fn write_steps(writer: &mut Writer, epoch: u64, steps: &[Step]) {
    writer.number(1, epoch);
    for step in steps {
        match step {
            Step::Move { shard, replicas } => writer.message(2, |w| write_replicas(w, *shard, replicas)),
            Step::Remove(node) => writer.number(3, node.get()),
            Step::FinishDrain(node) => writer.number(4, node.get()),
            Step::FinishRebalance => writer.message(5, |_| {}),
            Step::AddShard { shard, replicas } => writer.message(6, |w| write_replicas(w, *shard, replicas)),
            Step::BeginMigration { source, target, slots } => {
                writer.message(7, |w| write_transfer(w, *source, *target, slots))
            }
            Step::EndMigration(id) => writer.number(8, *id),
            Step::DropShard(shard) => writer.number(9, shard.get().into()),
            Step::FinishIsolation(slot) => writer.number(10, slot.get().into()),
            Step::FinishReplication => writer.message(11, |_| {}),
            Step::MarkDead(node) => writer.number(12, node.get()),
            Step::MarkAlive(node) => writer.number(13, node.get()),
        }
    }
}

pub(super) fn read_steps(mut reader: Reader<'_>) -> Result<(u64, Vec<Step>), DecodeError> {
    let (mut epoch, mut steps) = (None, Vec::new());
    while let Some((tag, field)) = reader.next()? {
        match tag {
            1 => epoch = Some(field.number()?),
            2 => steps.push(
                read_replicas(field.message()?).map(|(shard, replicas)| Step::Move { shard, replicas })?,
            ),
            3 => steps.push(Step::Remove(NodeId::new(field.number()?))),
            4 => steps.push(Step::FinishDrain(NodeId::new(field.number()?))),
            5 => steps.push(Step::FinishRebalance),
            6 => {
                let (shard, replicas) = read_replicas(field.message()?)?;
                steps.push(Step::AddShard { shard, replicas });
            }
            7 => {
                let (source, target, slots) = read_transfer(field.message()?)?;
                steps.push(Step::BeginMigration { source, target, slots });
            }
            8 => steps.push(Step::EndMigration(field.number()?)),
            9 => steps.push(Step::DropShard(ShardId::new(field.narrow()?))),
            10 => steps.push(Step::FinishIsolation(read_slot(field)?)),
            11 => steps.push(Step::FinishReplication),
            12 => steps.push(Step::MarkDead(NodeId::new(field.number()?))),
            13 => steps.push(Step::MarkAlive(NodeId::new(field.number()?))),
            _ => reader.unknown("step", tag)?,
        }
    }
    Ok((epoch.ok_or(DecodeError::Missing("epoch"))?, steps))
}

pub(super) fn write_replicas(writer: &mut Writer, shard: ShardId, replicas: &[NodeId]) {
    writer.number(1, u64::from(shard.get()));
    replicas.iter().for_each(|node| writer.number(2, node.get()));
}

pub(super) fn read_replicas(mut reader: Reader<'_>) -> Result<(ShardId, Vec<NodeId>), DecodeError> {
    let (mut shard, mut replicas) = (None, Vec::new());
    while let Some((tag, field)) = reader.next()? {
        match tag {
            1 => shard = Some(ShardId::new(field.narrow()?)),
            2 => replicas.push(NodeId::new(field.number()?)),
            _ => reader.unknown("replicas field", tag)?,
        }
    }
    Ok((shard.ok_or(DecodeError::Missing("shard id"))?, replicas))
}

pub(super) fn write_zone(writer: &mut Writer, node: NodeId, zone: &str) {
    writer.number(1, node.get());
    writer.text(2, zone);
}

pub(super) fn read_zone(mut reader: Reader<'_>) -> Result<(NodeId, String), DecodeError> {
    let (mut node, mut zone) = (None, None);
    while let Some((tag, field)) = reader.next()? {
        match tag {
            1 => node = Some(NodeId::new(field.number()?)),
            2 => zone = Some(field.text()?),
            _ => reader.unknown("zone field", tag)?,
        }
    }
    Ok((node.ok_or(DecodeError::Missing("node id"))?, zone.ok_or(DecodeError::Missing("zone"))?))
}

pub(super) fn write_configured_goal(writer: &mut Writer, goal: ConfiguredGoal) {
    goal.nodes.into_iter().for_each(|count| writer.number(1, count));
    goal.shards.into_iter().for_each(|count| writer.number(2, count.into()));
    goal.replication.into_iter().for_each(|count| writer.number(3, count.into()));
}

pub(super) fn read_configured_goal(mut reader: Reader<'_>) -> Result<ConfiguredGoal, DecodeError> {
    let mut goal = ConfiguredGoal::default();
    while let Some((tag, field)) = reader.next()? {
        match tag {
            1 => goal.nodes = Some(field.number()?),
            2 => goal.shards = Some(field.narrow()?),
            3 => goal.replication = Some(field.narrow()?),
            _ => reader.unknown("configured goal field", tag)?,
        }
    }
    Ok(goal)
}

pub(super) fn write_colocation(writer: &mut Writer, Colocation { node, at, names }: &Colocation) {
    writer.number(1, node.get());
    writer.number(2, at.get());
    writer.bytes(3, &names[0]);
    writer.bytes(4, &names[1]);
}

pub(super) fn read_colocation(mut reader: Reader<'_>) -> Result<Colocation, DecodeError> {
    let (node, at, names) = Default::default();
    let mut colocation = Colocation { node, at, names };
    while let Some((tag, field)) = reader.next()? {
        match tag {
            1 => colocation.node = NodeId::new(field.number()?),
            2 => colocation.at = UnixMillis::new(field.number()?),
            3 => colocation.names[0] = field.bytes(),
            4 => colocation.names[1] = field.bytes(),
            _ => reader.unknown("colocation field", tag)?,
        }
    }
    Ok(colocation)
}
