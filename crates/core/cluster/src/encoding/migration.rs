//! Encodes migrations and sets of slots.

use rivermark_types::{ShardId, Slot};

use crate::codec::{DecodeError, Field, Reader, Writer};
use crate::slots::{SlotRange, SlotRanges};
use crate::topology::{Migration, MigrationPhase};

pub(super) fn write_migration(writer: &mut Writer, migration: &Migration) {
    writer.number(1, migration.id);
    writer.message(2, |w| write_transfer(w, migration.source, migration.target, &migration.slots));
    let phase = match migration.phase {
        MigrationPhase::Fencing => 1,
        MigrationPhase::Committed => 2,
        MigrationPhase::Switched => 3,
    };
    writer.number(3, phase);
}

pub(super) fn read_migration(mut reader: Reader<'_>) -> Result<Migration, DecodeError> {
    let (mut id, mut transfer, mut phase) = (None, None, None);
    while let Some((tag, field)) = reader.next()? {
        match tag {
            1 => id = Some(field.number()?),
            2 => transfer = Some(read_transfer(field.message()?)?),
            3 => phase = Some(field.number()?),
            _ => reader.unknown("migration field", tag)?,
        }
    }
    let (source, target, slots) = transfer.ok_or(DecodeError::Missing("migrating slots"))?;
    let phase = match phase.ok_or(DecodeError::Missing("migration phase"))? {
        1 => MigrationPhase::Fencing,
        2 => MigrationPhase::Committed,
        3 => MigrationPhase::Switched,
        number => return Err(DecodeError::Unknown { what: "migration phase", number }),
    };
    Ok(Migration { id: id.ok_or(DecodeError::Missing("migration id"))?, source, target, slots, phase })
}

pub(super) fn write_transfer(writer: &mut Writer, source: ShardId, target: ShardId, slots: &SlotRanges) {
    writer.number(1, u64::from(source.get()));
    writer.number(2, u64::from(target.get()));
    slots.as_slice().iter().for_each(|range| writer.message(3, |w| write_range(w, *range)));
}

/// Returns the source, the target and the slots.
pub(super) fn read_transfer(mut reader: Reader<'_>) -> Result<(ShardId, ShardId, SlotRanges), DecodeError> {
    let (mut source, mut target, mut ranges) = (None, None, Vec::new());
    while let Some((tag, field)) = reader.next()? {
        match tag {
            1 => source = Some(ShardId::new(field.narrow()?)),
            2 => target = Some(ShardId::new(field.narrow()?)),
            3 => ranges.push(read_range(field.message()?)?),
            _ => reader.unknown("migration field", tag)?,
        }
    }
    let source = source.ok_or(DecodeError::Missing("source shard"))?;
    Ok((source, target.ok_or(DecodeError::Missing("target shard"))?, ranges.into_iter().collect()))
}

pub(super) fn read_slot(field: Field<'_>) -> Result<Slot, DecodeError> {
    Slot::new(field.narrow()?).ok_or(DecodeError::Invalid("slot"))
}

pub(super) fn write_range(writer: &mut Writer, range: SlotRange) {
    writer.number(1, u64::from(range.first().get()));
    writer.number(2, u64::from(range.last().get()));
}

pub(super) fn read_range(mut reader: Reader<'_>) -> Result<SlotRange, DecodeError> {
    let (mut first, mut last) = (None, None);
    while let Some((tag, field)) = reader.next()? {
        match tag {
            1 => first = Some(field.narrow()?),
            2 => last = Some(field.narrow()?),
            _ => reader.unknown("slot range field", tag)?,
        }
    }
    let first = first.ok_or(DecodeError::Missing("first slot"))?;
    let last = last.ok_or(DecodeError::Missing("last slot"))?;
    SlotRange::from_numbers(first, last).ok_or(DecodeError::Invalid("slot range"))
}
