//! Encodes topologies, nodes, shards and settings.

use std::sync::Arc;

use bytes::Bytes;
use rivermark_commands::codec::{self, WireValue};
use rivermark_commands::policy::DefaultPolicy;
use rivermark_types::{NodeId, ReplicaId, ShardId, UnixMillis};

use super::goal::{
    read_colocation, read_configured_goal, read_goal, read_zone, write_colocation, write_configured_goal,
    write_goal, write_zone,
};
use super::migration::{read_migration, read_range, read_slot, write_migration, write_range};
use super::recovery::{read_recovery, write_recovery};
use super::user;
use crate::codec::{DecodeError, Field, Reader, UnknownFields, Writer};
use crate::goal::ConfiguredGoal;
use crate::invariants;
use crate::settings::Setting;
use crate::slots::SlotRanges;
use crate::topology::{FIRST_VERSION, Node, NodeState, Shard, Topology};
use crate::users::Users;

impl Topology {
    /// Encodes the topology for nodes that follow it without replicating it.
    pub fn encode(&self) -> Bytes {
        let mut writer = Writer::new();
        write(&mut writer, self);
        writer.into_bytes()
    }

    /// Decodes a topology, ignoring anything that a newer release has added.
    ///
    /// # Errors
    /// The bytes are not a topology, or describe a state that no machine can reach.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        read(Reader::new(bytes, UnknownFields::Skip)?)
    }

    /// Encodes everything but the users, which may be far larger than the rest, and seldom change.
    pub fn encode_without_users(&self) -> Bytes {
        Self { users: Arc::default(), ..self.clone() }.encode()
    }

    /// The reverse of [`Self::encode_without_users`], for a node that has the users already.
    ///
    /// # Errors
    /// As for [`Self::decode`].
    pub fn decode_with_users(bytes: &[u8], users: Arc<Users>) -> Result<Self, DecodeError> {
        let topology = Self { users, ..Self::decode(bytes)? };
        invariants::check(&topology)?;
        Ok(topology)
    }
}

impl Users {
    /// Equal users give equal bytes.
    pub fn encode(&self) -> Bytes {
        let mut writer = Writer::new();
        user::write_users(&mut writer, self);
        writer.into_bytes()
    }
}

pub(super) fn write(writer: &mut Writer, topology: &Topology) {
    writer.number(1, topology.epoch);
    if let Some(cluster_id) = topology.cluster_id {
        writer.bytes(2, &cluster_id.to_be_bytes());
    }
    for node in topology.nodes.values() {
        writer.message(3, |w| write_node(w, node));
    }
    for shard in topology.shards.values() {
        writer.message(4, |w| write_shard(w, shard));
    }
    for (setting, value) in topology.settings.changed() {
        writer.message(5, |w| write_setting(w, *setting, *value));
    }
    for node in &topology.removed_nodes {
        writer.number(6, node.get());
    }
    user::write_users(writer, &topology.users);
    if topology.version != FIRST_VERSION {
        writer.number(9, u64::from(topology.version));
    }
    if let Some(time) = topology.last_backup {
        writer.number(10, time.get());
    }
    for id in &topology.restores {
        writer.number(11, *id);
    }
    for policy in &topology.default_policies {
        write_default_policy(writer, 12, policy);
    }
    for (node, zone) in &topology.zones {
        writer.message(13, |w| write_zone(w, *node, zone));
    }
    if !topology.goal.is_empty() {
        writer.message(14, |w| write_goal(w, &topology.goal));
    }
    writer.number_unless_zero(15, topology.cancelled_at);
    for migration in &topology.migrations {
        writer.message(16, |w| write_migration(w, migration));
    }
    writer.number_unless_zero(17, topology.last_migration);
    writer.number_unless_zero(18, topology.slot_map_epoch);
    writer.number_unless_zero(19, topology.last_shard.into());
    topology.isolated.iter().for_each(|slot| writer.number(20, slot.get().into()));
    topology.replication.into_iter().for_each(|count| writer.number(21, count.into()));
    topology.dead.iter().for_each(|node| writer.number(22, node.get()));
    topology.recoveries().for_each(|recovery| writer.message(23, |w| write_recovery(w, recovery)));
    if topology.configured_goal != ConfiguredGoal::default() {
        writer.message(24, |w| write_configured_goal(w, topology.configured_goal));
    }
    topology.colocation.iter().for_each(|it| writer.message(25, |w| write_colocation(w, it)));
    topology.requested_nodes.into_iter().for_each(|count| writer.number(26, count));
}

pub(super) fn read(mut reader: Reader<'_>) -> Result<Topology, DecodeError> {
    let (mut topology, mut users) = (Topology::default(), Users::default());
    while let Some((tag, field)) = reader.next()? {
        match tag {
            1 => topology.epoch = field.number()?,
            2 => topology.cluster_id = Some(u128::from_be_bytes(field.array()?)),
            3 => {
                let node = read_node(field.message()?)?;
                topology.nodes.insert(node.id, node);
            }
            4 => {
                let shard = read_shard(field.message()?)?;
                // Only for stream shards. If the metadata shard claims slots, the invariants report it.
                if shard.id != ShardId::METADATA {
                    topology.owners.set(&shard.slots, shard.id);
                }
                topology.shards.insert(shard.id, shard);
            }
            5 => read_setting(field.message()?, &mut topology)?,
            6 => {
                topology.removed_nodes.insert(NodeId::new(field.number()?));
            }
            7 => {
                let (name, record) = user::read_record(field.message()?)?;
                users.records.insert(name, Arc::new(record));
            }
            8 => users.version = field.number()?,
            9 => topology.version = field.narrow()?,
            10 => topology.last_backup = Some(UnixMillis::new(field.number()?)),
            11 => {
                topology.restores.insert(field.number()?);
            }
            12 => topology.default_policies.push(read_default_policy(field)?),
            13 => topology.zones.extend([read_zone(field.message()?)?]),
            14 => topology.goal = read_goal(field.message()?)?,
            15 => topology.cancelled_at = field.number()?,
            16 => topology.migrations.push(read_migration(field.message()?)?),
            17 => topology.last_migration = field.number()?,
            18 => topology.slot_map_epoch = field.number()?,
            19 => topology.last_shard = field.narrow()?,
            20 => topology.isolated.extend([read_slot(field)?]),
            21 => topology.replication = Some(field.narrow()?),
            22 => topology.dead.extend([NodeId::new(field.number()?)]),
            23 => topology.recoveries.extend([read_recovery(field.message()?).map(|it| (it.shard, it))?]),
            24 => topology.configured_goal = read_configured_goal(field.message()?)?,
            25 => topology.colocation = Some(read_colocation(field.message()?)?),
            26 => topology.requested_nodes = Some(field.number()?),
            _ => reader.unknown("topology field", tag)?,
        }
    }
    topology.users = Arc::new(users);
    invariants::check(&topology)?;
    Ok(topology)
}

/// A default policy has the encoding in which the shards get it.
pub(super) fn write_default_policy(writer: &mut Writer, tag: u64, policy: &DefaultPolicy) {
    let mut encoded = Vec::new();
    policy.encode(&mut encoded);
    writer.bytes(tag, &encoded);
}

pub(super) fn read_default_policy(field: Field<'_>) -> Result<DefaultPolicy, DecodeError> {
    let encoded = field.bytes();
    let mut reader = codec::Reader::new(&encoded);
    let policy = DefaultPolicy::decode(&mut reader).and_then(|policy| reader.finish().map(|()| policy));
    policy.map_err(|_| DecodeError::Invalid("default policy"))
}

pub(super) fn write_node(writer: &mut Writer, node: &Node) {
    writer.number(1, node.id.get());
    writer.text(2, &node.rpc_address);
    writer.text(3, &node.resp_address);
    writer.text(4, &node.http_address);
    writer.number(5, state_number(node.state));
    // Omitted if empty, so that earlier releases, which don't know this field, can read the node.
    if !node.resp_tls_address.is_empty() {
        writer.text(6, &node.resp_tls_address);
    }
}

pub(super) fn read_node(mut reader: Reader<'_>) -> Result<Node, DecodeError> {
    let (mut id, mut rpc, mut resp, mut http, mut state) = (None, None, None, None, None);
    let mut resp_tls = String::new();
    while let Some((tag, field)) = reader.next()? {
        match tag {
            1 => id = Some(NodeId::new(field.number()?)),
            2 => rpc = Some(field.text()?),
            3 => resp = Some(field.text()?),
            4 => http = Some(field.text()?),
            5 => state = Some(state_of_number(field.number()?)?),
            6 => resp_tls = field.text()?,
            _ => reader.unknown("node field", tag)?,
        }
    }
    Ok(Node {
        id: id.ok_or(DecodeError::Missing("node id"))?,
        rpc_address: rpc.ok_or(DecodeError::Missing("RPC address"))?,
        resp_address: resp.ok_or(DecodeError::Missing("RESP address"))?,
        resp_tls_address: resp_tls,
        http_address: http.ok_or(DecodeError::Missing("HTTP address"))?,
        state: state.ok_or(DecodeError::Missing("node state"))?,
    })
}

pub(super) fn state_number(state: NodeState) -> u64 {
    match state {
        NodeState::Active => 1,
        NodeState::Draining => 2,
    }
}

pub(super) fn state_of_number(number: u64) -> Result<NodeState, DecodeError> {
    match number {
        1 => Ok(NodeState::Active),
        2 => Ok(NodeState::Draining),
        _ => Err(DecodeError::Unknown { what: "node state", number }),
    }
}

fn write_shard(writer: &mut Writer, shard: &Shard) {
    writer.number(1, u64::from(shard.id.get()));
    for node in &shard.replicas {
        writer.number(2, node.get());
    }
    for range in shard.slots.as_slice() {
        writer.message(3, |w| write_range(w, *range));
    }
    // The metadata shard is always bootstrapped, so the flag is not stored for it.
    if shard.is_bootstrapped && shard.id != ShardId::METADATA {
        writer.number(4, 1);
    }
    writer.number_unless_zero(5, shard.slot_epoch);
    shard.founder.into_iter().for_each(|replica| writer.number(6, replica.get()));
}

fn read_shard(mut reader: Reader<'_>) -> Result<Shard, DecodeError> {
    let (mut id, mut replicas, mut ranges, mut is_bootstrapped) = (None, Vec::new(), Vec::new(), false);
    let (mut slot_epoch, mut founder) = (0, None);
    while let Some((tag, field)) = reader.next()? {
        match tag {
            1 => id = Some(ShardId::new(field.narrow()?)),
            2 => replicas.push(NodeId::new(field.number()?)),
            3 => ranges.push(read_range(field.message()?)?),
            4 => is_bootstrapped = field.number()? != 0,
            5 => slot_epoch = field.number()?,
            6 => founder = Some(ReplicaId::from(field.number()?)),
            _ => reader.unknown("shard field", tag)?,
        }
    }
    let slots: SlotRanges = ranges.into_iter().collect();
    let is_bootstrapped = is_bootstrapped || id == Some(ShardId::METADATA);
    let id = id.ok_or(DecodeError::Missing("shard id"))?;
    Ok(Shard { id, replicas, slots, is_bootstrapped, slot_epoch, founder })
}

pub(super) fn write_setting(writer: &mut Writer, setting: Setting, value: u64) {
    writer.number(1, setting.number());
    writer.number(2, value);
}

/// Reads a setting's number and value without checking them.
pub(super) fn read_setting_pair(mut reader: Reader<'_>) -> Result<(u64, u64), DecodeError> {
    let (mut number, mut value) = (None, None);
    while let Some((tag, field)) = reader.next()? {
        match tag {
            1 => number = Some(field.number()?),
            2 => value = Some(field.number()?),
            _ => reader.unknown("setting field", tag)?,
        }
    }
    let number = number.ok_or(DecodeError::Missing("setting number"))?;
    Ok((number, value.ok_or(DecodeError::Missing("setting value"))?))
}

fn read_setting(reader: Reader<'_>, topology: &mut Topology) -> Result<(), DecodeError> {
    let skip = reader.unknown_fields() == UnknownFields::Skip;
    let (number, value) = read_setting_pair(reader)?;
    match Setting::from_number(number) {
        Some(setting) => {
            setting.check(value).map_err(|_| DecodeError::Invalid("setting value"))?;
            topology.settings.set(setting, value);
            Ok(())
        }
        None if skip => Ok(()),
        None => Err(DecodeError::Unknown { what: "setting", number }),
    }
}
