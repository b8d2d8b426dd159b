//! Encodes commands. A command is one field, whose tag identifies the variant.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use rivermark_types::{NodeId, ReplicaId, ShardId, UnixMillis};

use super::goal::{
    read_change, read_colocation, read_configured_goal, read_replicas, read_request, read_steps, read_zone,
    write_change, write_colocation, write_configured_goal, write_replicas, write_request, write_steps,
    write_zone,
};
use super::recovery::{read_recovery, write_recovery};
use super::topology::{
    read_default_policy, read_node, read_setting_pair, state_number, state_of_number, write_default_policy,
    write_node, write_setting,
};
use super::user::{read_user, write_user};
use crate::codec::{DecodeError, Reader, UnknownFields, Writer};
use crate::command::{Bootstrap, Command, Recover, SetUser, UpdateNode};
use crate::settings::Setting;

impl Command {
    /// Encodes the command for the log.
    pub fn encode(&self) -> Bytes {
        let mut writer = Writer::new();
        match self {
            Self::Bootstrap(bootstrap) => writer.message(1, |w| write_bootstrap(w, bootstrap)),
            Self::AddNode(node) => writer.message(2, |w| write_node(w, node)),
            Self::UpdateNode(update) => writer.message(3, |w| write_update_node(w, update)),
            Self::SetNodeState { node, state } => writer.message(4, |w| {
                w.number(1, node.get());
                w.number(2, state_number(*state));
            }),
            Self::RemoveNode(node) => writer.message(5, |w| w.number(1, node.get())),
            Self::SetReplicas { shard, replicas } => {
                writer.message(6, |w| write_replicas(w, *shard, replicas))
            }
            Self::SetSettings(values) => writer.message(8, |w| {
                values
                    .iter()
                    .for_each(|(setting, value)| w.message(1, |w| write_setting(w, *setting, *value)));
            }),
            Self::SetUser(set) => writer.message(9, |w| {
                w.bytes(1, &set.name);
                w.number(2, set.replaces);
                w.message(3, |w| write_user(w, &set.user));
            }),
            Self::RemoveUsers(names) => {
                writer.message(10, |w| names.iter().for_each(|name| w.bytes(1, name)));
            }
            Self::MarkBootstrapped(shards) => {
                writer.message(11, |w| shards.iter().for_each(|shard| w.number(1, u64::from(shard.get()))));
            }
            Self::BootstrapAt { bootstrap, version } => writer.message(12, |w| {
                w.message(1, |w| write_bootstrap(w, bootstrap));
                w.number(2, u64::from(*version));
            }),
            Self::RaiseVersion { version, supported_by } => writer.message(13, |w| {
                w.number(1, u64::from(*version));
                supported_by.iter().for_each(|node| w.number(2, node.get()));
            }),
            Self::RecordBackup(time) => writer.message(14, |w| w.number(1, time.get())),
            Self::BeginRestore(id) => writer.message(15, |w| w.number(1, *id)),
            Self::EndRestore(id) => writer.message(16, |w| w.number(1, *id)),
            Self::SetDefaultPolicy(policy) => write_default_policy(&mut writer, 17, policy),
            Self::RemoveDefaultPolicy(pattern) => writer.bytes(18, pattern),
            Self::SetGoal(change) => writer.message(19, |w| write_change(w, *change)),
            Self::TakeSteps { epoch, steps } => writer.message(20, |w| write_steps(w, *epoch, steps)),
            Self::Join { node, zone } => writer.message(21, |w| {
                w.message(1, |w| write_node(w, node));
                w.text(2, zone);
            }),
            Self::SetZone { node, zone } => writer.message(22, |w| write_zone(w, *node, zone)),
            Self::CommitMigration(id) => writer.message(23, |w| w.number(1, *id)),
            Self::AbortMigration(id) => writer.message(24, |w| w.number(1, *id)),
            Self::SwitchSlots(id) => writer.message(25, |w| w.number(1, *id)),
            Self::RemoveShard(shard) => writer.number(26, u64::from(shard.get())),
            Self::FoundShard { shard, replica } => writer.message(27, |w| {
                w.number(1, u64::from(shard.get()));
                w.number(2, replica.get());
            }),
            Self::Recover(recover) => writer.message(28, |w| write_recover(w, recover)),
            Self::RecordConfiguredGoal(goal) => writer.message(29, |w| write_configured_goal(w, *goal)),
            Self::RecordColocation(colocation) => writer.message(30, |w| write_colocation(w, colocation)),
            Self::ResetTime(now) => writer.message(31, |w| w.number(1, now.get())),
            Self::RequestGoal(request) => writer.message(32, |w| write_request(w, request)),
        }
        writer.into_bytes()
    }

    /// Decodes a command.
    ///
    /// # Errors
    /// The bytes are not a command that this release knows. A replica that finds such a log entry must stop.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let mut reader = Reader::new(bytes, UnknownFields::Refuse)?;
        let (tag, field) = reader.next()?.ok_or(DecodeError::Missing("command"))?;
        if reader.next()?.is_some() {
            return Err(DecodeError::Invalid("command"));
        }
        let message = field.message()?;
        match tag {
            1 => read_bootstrap(message).map(Self::Bootstrap),
            2 => read_node(message).map(Self::AddNode),
            3 => read_update_node(message).map(Self::UpdateNode),
            4 => read_set_node_state(message),
            5 => read_remove_node(message),
            6 => read_replicas(message).map(|(shard, replicas)| Self::SetReplicas { shard, replicas }),
            // 7 is taken: earlier releases read it as a command that none of them sent.
            8 => read_set_settings(message),
            9 => read_set_user(message),
            10 => read_remove_users(message),
            11 => read_mark_bootstrapped(message),
            12 => read_bootstrap_at(message),
            13 => read_raise_version(message),
            14 => read_number(message, "backup timestamp").map(UnixMillis::new).map(Self::RecordBackup),
            15 => read_number(message, "restore id").map(Self::BeginRestore),
            16 => read_number(message, "restore id").map(Self::EndRestore),
            17 => read_default_policy(field).map(Self::SetDefaultPolicy),
            18 => Ok(Self::RemoveDefaultPolicy(field.bytes())),
            19 => read_change(message).map(Self::SetGoal),
            20 => read_steps(message).map(|(epoch, steps)| Self::TakeSteps { epoch, steps }),
            21 => read_join(message),
            22 => read_zone(message).map(|(node, zone)| Self::SetZone { node, zone }),
            23 => read_number(message, "migration id").map(Self::CommitMigration),
            24 => read_number(message, "migration id").map(Self::AbortMigration),
            25 => read_number(message, "migration id").map(Self::SwitchSlots),
            26 => field.narrow().map(ShardId::new).map(Self::RemoveShard),
            27 => read_found_shard(message),
            28 => read_recover(message).map(|recover| Self::Recover(Box::new(recover))),
            29 => read_configured_goal(message).map(Self::RecordConfiguredGoal),
            30 => read_colocation(message).map(Self::RecordColocation),
            31 => read_number(message, "time").map(UnixMillis::new).map(Self::ResetTime),
            32 => read_request(message).map(Self::RequestGoal),
            _ => Err(DecodeError::Unknown { what: "command", number: tag }),
        }
    }
}

fn write_bootstrap(writer: &mut Writer, bootstrap: &Bootstrap) {
    writer.bytes(1, &bootstrap.cluster_id.to_be_bytes());
    for node in &bootstrap.nodes {
        writer.message(2, |w| write_node(w, node));
    }
    writer.number(3, u64::from(bootstrap.shards));
    writer.number(4, u64::from(bootstrap.replication));
}

fn read_bootstrap(mut reader: Reader<'_>) -> Result<Bootstrap, DecodeError> {
    let (mut cluster_id, mut nodes, mut shards, mut replication) = (None, Vec::new(), None, None);
    while let Some((tag, field)) = reader.next()? {
        match tag {
            1 => cluster_id = Some(u128::from_be_bytes(field.array()?)),
            2 => nodes.push(read_node(field.message()?)?),
            3 => shards = Some(field.narrow()?),
            4 => replication = Some(field.narrow()?),
            _ => reader.unknown("bootstrap field", tag)?,
        }
    }
    Ok(Bootstrap {
        cluster_id: cluster_id.ok_or(DecodeError::Missing("cluster id"))?,
        nodes,
        shards: shards.ok_or(DecodeError::Missing("number of shards"))?,
        replication: replication.ok_or(DecodeError::Missing("number of replicas"))?,
    })
}

fn write_update_node(writer: &mut Writer, update: &UpdateNode) {
    writer.number(1, update.node.get());
    writer.text(2, &update.rpc_address);
    writer.text(3, &update.resp_address);
    writer.text(4, &update.http_address);
    if !update.resp_tls_address.is_empty() {
        writer.text(5, &update.resp_tls_address);
    }
}

fn read_update_node(mut reader: Reader<'_>) -> Result<UpdateNode, DecodeError> {
    let (mut node, mut rpc, mut resp, mut http) = (None, None, None, None);
    let mut resp_tls = String::new();
    while let Some((tag, field)) = reader.next()? {
        match tag {
            1 => node = Some(NodeId::new(field.number()?)),
            2 => rpc = Some(field.text()?),
            3 => resp = Some(field.text()?),
            4 => http = Some(field.text()?),
            5 => resp_tls = field.text()?,
            _ => reader.unknown("node update field", tag)?,
        }
    }
    Ok(UpdateNode {
        node: node.ok_or(DecodeError::Missing("node id"))?,
        rpc_address: rpc.ok_or(DecodeError::Missing("RPC address"))?,
        resp_address: resp.ok_or(DecodeError::Missing("RESP address"))?,
        resp_tls_address: resp_tls,
        http_address: http.ok_or(DecodeError::Missing("HTTP address"))?,
    })
}

fn read_set_node_state(mut reader: Reader<'_>) -> Result<Command, DecodeError> {
    let (mut node, mut state) = (None, None);
    while let Some((tag, field)) = reader.next()? {
        match tag {
            1 => node = Some(NodeId::new(field.number()?)),
            2 => state = Some(state_of_number(field.number()?)?),
            _ => reader.unknown("node state field", tag)?,
        }
    }
    Ok(Command::SetNodeState {
        node: node.ok_or(DecodeError::Missing("node id"))?,
        state: state.ok_or(DecodeError::Missing("node state"))?,
    })
}

fn read_remove_node(mut reader: Reader<'_>) -> Result<Command, DecodeError> {
    let mut node = None;
    while let Some((tag, field)) = reader.next()? {
        match tag {
            1 => node = Some(NodeId::new(field.number()?)),
            _ => reader.unknown("node removal field", tag)?,
        }
    }
    node.map(Command::RemoveNode).ok_or(DecodeError::Missing("node id"))
}

fn read_join(mut reader: Reader<'_>) -> Result<Command, DecodeError> {
    let (mut node, mut zone) = (None, String::new());
    while let Some((tag, field)) = reader.next()? {
        match tag {
            1 => node = Some(read_node(field.message()?)?),
            2 => zone = field.text()?,
            _ => reader.unknown("join field", tag)?,
        }
    }
    Ok(Command::Join { node: node.ok_or(DecodeError::Missing("node"))?, zone })
}

fn read_set_settings(mut reader: Reader<'_>) -> Result<Command, DecodeError> {
    let mut values = BTreeMap::new();
    while let Some((tag, field)) = reader.next()? {
        match tag {
            1 => {
                let (number, value) = read_setting_pair(field.message()?)?;
                let setting =
                    Setting::from_number(number).ok_or(DecodeError::Unknown { what: "setting", number })?;
                values.insert(setting, value);
            }
            _ => reader.unknown("settings field", tag)?,
        }
    }
    Ok(Command::SetSettings(values))
}

fn read_set_user(mut reader: Reader<'_>) -> Result<Command, DecodeError> {
    let (mut name, mut replaces, mut user) = (None, None, None);
    while let Some((tag, field)) = reader.next()? {
        match tag {
            1 => name = Some(field.bytes()),
            2 => replaces = Some(field.number()?),
            3 => user = Some(read_user(field.message()?)?),
            _ => reader.unknown("user command field", tag)?,
        }
    }
    Ok(Command::SetUser(SetUser {
        name: name.ok_or(DecodeError::Missing("user name"))?,
        replaces: replaces.ok_or(DecodeError::Missing("replaced revision"))?,
        user: user.ok_or(DecodeError::Missing("user"))?,
    }))
}

fn read_remove_users(mut reader: Reader<'_>) -> Result<Command, DecodeError> {
    let mut names = BTreeSet::new();
    while let Some((tag, field)) = reader.next()? {
        match tag {
            1 => {
                names.insert(field.bytes());
            }
            _ => reader.unknown("user removal field", tag)?,
        }
    }
    Ok(Command::RemoveUsers(names))
}

fn read_mark_bootstrapped(mut reader: Reader<'_>) -> Result<Command, DecodeError> {
    let mut shards = BTreeSet::new();
    while let Some((tag, field)) = reader.next()? {
        match tag {
            1 => {
                shards.insert(ShardId::new(field.narrow()?));
            }
            _ => reader.unknown("bootstrapped shards field", tag)?,
        }
    }
    Ok(Command::MarkBootstrapped(shards))
}

fn read_bootstrap_at(mut reader: Reader<'_>) -> Result<Command, DecodeError> {
    let (mut bootstrap, mut version) = (None, None);
    while let Some((tag, field)) = reader.next()? {
        match tag {
            1 => bootstrap = Some(read_bootstrap(field.message()?)?),
            2 => version = Some(field.narrow()?),
            _ => reader.unknown("bootstrap field", tag)?,
        }
    }
    Ok(Command::BootstrapAt {
        bootstrap: bootstrap.ok_or(DecodeError::Missing("bootstrap"))?,
        version: version.ok_or(DecodeError::Missing("version"))?,
    })
}

fn read_raise_version(mut reader: Reader<'_>) -> Result<Command, DecodeError> {
    let (mut version, mut supported_by) = (None, BTreeSet::new());
    while let Some((tag, field)) = reader.next()? {
        match tag {
            1 => version = Some(field.narrow()?),
            2 => {
                supported_by.insert(NodeId::new(field.number()?));
            }
            _ => reader.unknown("version field", tag)?,
        }
    }
    Ok(Command::RaiseVersion { version: version.ok_or(DecodeError::Missing("version"))?, supported_by })
}

fn read_found_shard(mut reader: Reader<'_>) -> Result<Command, DecodeError> {
    let (mut shard, mut replica) = (None, None);
    while let Some((tag, field)) = reader.next()? {
        match tag {
            1 => shard = Some(ShardId::new(field.narrow()?)),
            2 => replica = Some(ReplicaId::from(field.number()?)),
            _ => reader.unknown("founder field", tag)?,
        }
    }
    Ok(Command::FoundShard {
        shard: shard.ok_or(DecodeError::Missing("shard id"))?,
        replica: replica.ok_or(DecodeError::Missing("replica id"))?,
    })
}

/// Reads a command whose only field is a number.
fn read_number(mut reader: Reader<'_>, what: &'static str) -> Result<u64, DecodeError> {
    let mut number = None;
    while let Some((tag, field)) = reader.next()? {
        match tag {
            1 => number = Some(field.number()?),
            _ => reader.unknown("command field", tag)?,
        }
    }
    number.ok_or(DecodeError::Missing(what))
}

fn write_recover(writer: &mut Writer, recover: &Recover) {
    writer.message(1, |w| write_recovery(w, &recover.recovery));
    recover.replicas.iter().for_each(|node| writer.number(2, node.get()));
    recover.latest.iter().for_each(|latest| writer.message(3, |w| super::topology::write(w, latest)));
}

fn read_recover(mut reader: Reader<'_>) -> Result<Recover, DecodeError> {
    let (mut recovery, mut replicas, mut latest) = (None, Vec::new(), None);
    while let Some((tag, field)) = reader.next()? {
        match tag {
            1 => recovery = Some(read_recovery(field.message()?)?),
            2 => replicas.push(NodeId::new(field.number()?)),
            3 => latest = Some(super::topology::read(field.message()?)?),
            _ => reader.unknown("recover field", tag)?,
        }
    }
    Ok(Recover { recovery: recovery.ok_or(DecodeError::Missing("recovery"))?, replicas, latest })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A replica stops at a command or setting that it does not know. So if you add one, raise `PROTOCOL_VERSION` in
    /// crates/core/types/src/versions.rs, require that version of the cluster before proposing it, and list it here.
    #[test]
    fn every_command_and_setting_belongs_to_a_version() {
        let is_known = |tag: &u64| {
            let mut writer = Writer::new();
            writer.message(*tag, |_| {});
            let unknown = DecodeError::Unknown { what: "command", number: *tag };
            Command::decode(&writer.into_bytes()) != Err(unknown)
        };
        let versions: [&[u64]; 7] = [
            &[1, 2, 3, 4, 5, 6, 8, 9, 10, 11],
            &[12, 13, 14, 15, 16],
            &[17, 18],
            &[19, 20, 21, 22],
            &[23, 24, 25, 26, 27],
            &[28, 29, 30],
            &[31, 32],
        ];
        assert_eq!((1..100).filter(is_known).collect::<Vec<_>>(), versions.concat());
        assert_eq!(Setting::ALL.map(|setting| setting.version(1)), [1, 1, 1, 1, 1, 3, 9]);
        assert_eq!(Setting::PipelineOrder.version(2), 9);
    }
}
