//! Encodes recoveries.

use rivermark_types::{NodeId, ReplicaId, ShardId, UnixMillis};

use super::topology;
use crate::codec::{DecodeError, Reader, Writer};
use crate::command::Recover;
use crate::recovery::Recovery;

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

pub(super) fn write_recover(writer: &mut Writer, recover: &Recover) {
    writer.message(1, |w| write_recovery(w, &recover.recovery));
    recover.replicas.iter().for_each(|node| writer.number(2, node.get()));
    recover.latest.iter().for_each(|latest| writer.message(3, |w| topology::write(w, latest)));
}

pub(super) fn read_recover(mut reader: Reader<'_>) -> Result<Recover, DecodeError> {
    let (mut recovery, mut replicas, mut latest) = (None, Vec::new(), None);
    while let Some((tag, field)) = reader.next()? {
        match tag {
            1 => recovery = Some(read_recovery(field.message()?)?),
            2 => replicas.push(NodeId::new(field.number()?)),
            3 => latest = Some(topology::read(field.message()?)?),
            _ => reader.unknown("recover field", tag)?,
        }
    }
    Ok(Recover { recovery: recovery.ok_or(DecodeError::Missing("recovery"))?, replicas, latest })
}
