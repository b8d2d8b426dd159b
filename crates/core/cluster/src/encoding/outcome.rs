//! Encodes outcomes, for proposals that another node made on the caller's behalf. An outcome is one field,
//! whose tag identifies the variant.

use bytes::Bytes;
use rivermark_types::{NodeId, ShardId};

use crate::codec::{DecodeError, Reader, UnknownFields, Writer};
use crate::outcome::{Outcome, Rejection, Risk};

impl Outcome {
    pub fn encode(&self) -> Bytes {
        let mut writer = Writer::new();
        match self {
            Self::Changed { epoch } => writer.number(1, *epoch),
            Self::Unchanged { epoch } => writer.number(2, *epoch),
            Self::Rejected(rejection) => writer.message(3, |w| write_rejection(w, rejection)),
        }
        writer.into_bytes()
    }

    /// Decodes an outcome.
    ///
    /// # Errors
    /// The bytes are not an outcome that this release knows.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let mut reader = Reader::new(bytes, UnknownFields::Skip)?;
        let (tag, field) = reader.next()?.ok_or(DecodeError::Missing("outcome"))?;
        if reader.next()?.is_some() {
            return Err(DecodeError::Invalid("outcome"));
        }
        match tag {
            1 => Ok(Self::Changed { epoch: field.number()? }),
            2 => Ok(Self::Unchanged { epoch: field.number()? }),
            3 => read_rejection(field.message()?).map(Self::Rejected),
            _ => Err(DecodeError::Unknown { what: "outcome", number: tag }),
        }
    }
}

/// Tag 1 is the kind. The other tags hold the kinds' values, each written only if the kind has it.
fn write_rejection(writer: &mut Writer, rejection: &Rejection) {
    let mut kind = |kind: u64| writer.number(1, kind);
    match rejection {
        Rejection::NotBootstrapped => kind(1),
        Rejection::AlreadyBootstrapped { cluster_id } => {
            kind(2);
            writer.bytes(4, &cluster_id.to_be_bytes());
        }
        Rejection::NodeCount => kind(3),
        Rejection::ShardCount => kind(4),
        Rejection::ReplicaCount => kind(5),
        Rejection::NodeIdZero => kind(6),
        Rejection::BadAddress { node } => of_node(writer, 7, *node),
        Rejection::NodeExists { node } => of_node(writer, 8, *node),
        Rejection::NodeRemoved { node } => of_node(writer, 9, *node),
        Rejection::NodeUnknown { node } => of_node(writer, 10, *node),
        Rejection::NodeHoldsReplica { node, shard } => of_replica(writer, 11, *node, *shard),
        Rejection::NodeDraining { node } => of_node(writer, 12, *node),
        Rejection::ShardUnknown { shard } => of_shard(writer, 13, *shard),
        Rejection::DuplicateReplica { node } => of_node(writer, 14, *node),
        Rejection::SettingOutOfBounds { name, value } => {
            kind(17);
            writer.text(5, name);
            writer.number(6, *value);
        }
        Rejection::UserChanged => kind(18),
        Rejection::UserTooLarge => kind(19),
        Rejection::UsersTooLarge => kind(20),
        Rejection::TooManyDefaultPolicies => kind(23),
        Rejection::CannotRemoveDefaultUser => kind(21),
        Rejection::VersionUnknown { node } => of_node(writer, 22, *node),
        Rejection::NoEligibleNode { shard, node } => of_replica(writer, 24, *node, *shard),
        Rejection::SameNode { node } => of_node(writer, 25, *node),
        Rejection::NotAReplica { shard, node } => of_replica(writer, 26, *node, *shard),
        Rejection::TooFewNodes { replicas } => of_value(writer, 27, *replicas),
        Rejection::ConflictsWithGoal { node } => of_node(writer, 28, *node),
        Rejection::TopologyChanged => kind(29),
        Rejection::ZoneTooLong { node } => of_node(writer, 30, *node),
        Rejection::VersionTooLow { needed } => of_value(writer, 31, u64::from(*needed)),
        Rejection::ShardIdTaken { shard } => of_shard(writer, 32, *shard),
        Rejection::ShardInUse { shard } => of_shard(writer, 33, *shard),
        Rejection::ShardFounded { shard } => of_shard(writer, 34, *shard),
        Rejection::BadMigration { from, to } => {
            of_shard(writer, 35, *from);
            writer.number(6, u64::from(to.get()));
        }
        Rejection::MigrationUnknown { id } => of_value(writer, 36, *id),
        Rejection::MigrationPhase { id } => of_value(writer, 37, *id),
        Rejection::ReplicationAboveNodes { nodes } => of_value(writer, 38, *nodes),
        Rejection::RecoveredMeanwhile => kind(39),
        Rejection::NeedsForce(Risk::FewReplicas(count)) => of_value(writer, 40, u64::from(*count)),
        Rejection::NeedsForce(Risk::LostZones(zones)) => of_text(writer, 41, zones),
        Rejection::NeedsForce(Risk::Split(colocation)) => of_text(writer, 42, colocation),
    }
}

fn of_text(writer: &mut Writer, kind: u64, text: &str) {
    writer.number(1, kind);
    writer.text(5, text);
}

fn of_shard(writer: &mut Writer, kind: u64, shard: ShardId) {
    writer.number(1, kind);
    writer.number(3, u64::from(shard.get()));
}

fn of_value(writer: &mut Writer, kind: u64, value: u64) {
    writer.number(1, kind);
    writer.number(6, value);
}

fn of_replica(writer: &mut Writer, kind: u64, node: NodeId, shard: ShardId) {
    of_node(writer, kind, node);
    writer.number(3, u64::from(shard.get()));
}

fn of_node(writer: &mut Writer, kind: u64, node: NodeId) {
    writer.number(1, kind);
    writer.number(2, node.get());
}

fn read_rejection(mut reader: Reader<'_>) -> Result<Rejection, DecodeError> {
    let (mut kind, mut node, mut shard, mut cluster_id, mut name, mut value) =
        (None, None, None, None, None, None);
    while let Some((tag, field)) = reader.next()? {
        match tag {
            1 => kind = Some(field.number()?),
            2 => node = Some(NodeId::new(field.number()?)),
            3 => shard = Some(ShardId::new(field.narrow()?)),
            4 => cluster_id = Some(u128::from_be_bytes(field.array()?)),
            5 => name = Some(field.text()?),
            6 => value = Some(field.number()?),
            _ => reader.unknown("rejection field", tag)?,
        }
    }
    let node = || node.ok_or(DecodeError::Missing("node id"));
    let shard = || shard.ok_or(DecodeError::Missing("shard id"));
    let id = || value.ok_or(DecodeError::Missing("value of rejection"));
    let narrow = || u32::try_from(id()?).map_err(|_| DecodeError::Malformed);
    Ok(match kind.ok_or(DecodeError::Missing("kind of rejection"))? {
        1 => Rejection::NotBootstrapped,
        2 => Rejection::AlreadyBootstrapped {
            cluster_id: cluster_id.ok_or(DecodeError::Missing("cluster id"))?,
        },
        3 => Rejection::NodeCount,
        4 => Rejection::ShardCount,
        5 => Rejection::ReplicaCount,
        6 => Rejection::NodeIdZero,
        7 => Rejection::BadAddress { node: node()? },
        8 => Rejection::NodeExists { node: node()? },
        9 => Rejection::NodeRemoved { node: node()? },
        10 => Rejection::NodeUnknown { node: node()? },
        11 => Rejection::NodeHoldsReplica { node: node()?, shard: shard()? },
        12 => Rejection::NodeDraining { node: node()? },
        13 => Rejection::ShardUnknown { shard: shard()? },
        14 => Rejection::DuplicateReplica { node: node()? },
        // 15 and 16 are taken: they rejected a command that was never sent.
        17 => Rejection::SettingOutOfBounds {
            name: name.ok_or(DecodeError::Missing("setting name"))?,
            value: value.ok_or(DecodeError::Missing("setting value"))?,
        },
        18 => Rejection::UserChanged,
        19 => Rejection::UserTooLarge,
        20 => Rejection::UsersTooLarge,
        23 => Rejection::TooManyDefaultPolicies,
        21 => Rejection::CannotRemoveDefaultUser,
        22 => Rejection::VersionUnknown { node: node()? },
        24 => Rejection::NoEligibleNode { shard: shard()?, node: node()? },
        25 => Rejection::SameNode { node: node()? },
        26 => Rejection::NotAReplica { shard: shard()?, node: node()? },
        27 => Rejection::TooFewNodes { replicas: value.ok_or(DecodeError::Missing("number of replicas"))? },
        28 => Rejection::ConflictsWithGoal { node: node()? },
        29 => Rejection::TopologyChanged,
        30 => Rejection::ZoneTooLong { node: node()? },
        31 => Rejection::VersionTooLow { needed: narrow()? },
        32 => Rejection::ShardIdTaken { shard: shard()? },
        33 => Rejection::ShardInUse { shard: shard()? },
        34 => Rejection::ShardFounded { shard: shard()? },
        35 => Rejection::BadMigration { from: shard()?, to: ShardId::new(narrow()?) },
        36 => Rejection::MigrationUnknown { id: id()? },
        37 => Rejection::MigrationPhase { id: id()? },
        38 => Rejection::ReplicationAboveNodes { nodes: id()? },
        39 => Rejection::RecoveredMeanwhile,
        40 => Rejection::NeedsForce(Risk::FewReplicas(narrow()?)),
        41 => Rejection::NeedsForce(Risk::LostZones(name.unwrap_or_default())),
        42 => Rejection::NeedsForce(Risk::Split(name.unwrap_or_default())),
        number => return Err(DecodeError::Unknown { what: "rejection", number }),
    })
}
