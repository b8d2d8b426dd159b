//! Encodes recoveries.

use rivermark_types::{ReplicaId, ShardId, UnixMillis};

use crate::codec::{DecodeError, Reader, Writer};
use crate::recovery::record::Recovery;

pub(super) fn write_recovery(writer: &mut Writer, recovery: &Recovery) {
    writer.number(1, recovery.shard.get().into());
    writer.number(2, recovery.number);
    writer.number(3, recovery.survivor.get());
    writer.number(4, recovery.term);
    writer.number(5, recovery.last_entry.0);
    writer.number(6, recovery.last_entry.1);
    writer.number(7, recovery.committed);
    writer.number(8, recovery.at.get());
    recovery.last_write_at.into_iter().for_each(|at| writer.number(9, at.get()));
    writer.number(10, recovery.entries_lost);
    writer.number_unless_zero(11, recovery.last_shard.into());
}

pub(super) fn read_recovery(mut reader: Reader<'_>) -> Result<Recovery, DecodeError> {
    let mut recovery = Recovery::default();
    while let Some((tag, field)) = reader.next()? {
        match tag {
            1 => recovery.shard = ShardId::new(field.narrow()?),
            2 => recovery.number = field.number()?,
            3 => recovery.survivor = ReplicaId::from(field.number()?),
            4 => recovery.term = field.number()?,
            5 => recovery.last_entry.0 = field.number()?,
            6 => recovery.last_entry.1 = field.number()?,
            7 => recovery.committed = field.number()?,
            8 => recovery.at = UnixMillis::new(field.number()?),
            9 => recovery.last_write_at = Some(UnixMillis::new(field.number()?)),
            10 => recovery.entries_lost = field.number()?,
            11 => recovery.last_shard = field.narrow()?,
            _ => reader.unknown("recovery field", tag)?,
        }
    }
    Ok(recovery)
}
