//! SENTINEL. As in the replies of a real sentinel, numbers are strings.

use rivermark_config::AddressView;
use rivermark_protocol::commands::parsed::SentinelCommand;
use rivermark_protocol::{Frame, ReplyError};
use rivermark_router::NodeName;
use rivermark_router::cluster_view::Endpoint;
use rivermark_router::sentinel::{has_quorum, sentinels};

use crate::clients::Client;
use crate::clients::sentinel::{Sentinel, host_for};
use crate::cluster::external::translate_endpoint;
use crate::cluster::handle::ClusterHandle;

/// # Errors
/// This node is cut off from the majority. Clients then ask the next sentinel.
pub fn execute(
    sentinel: &Sentinel,
    cluster: &ClusterHandle,
    client: &Client,
    view: AddressView<'_>,
    command: SentinelCommand,
) -> Result<Frame, ReplyError> {
    let topology = cluster.topology();
    let observation = cluster.observation();
    let has_quorum = has_quorum(&topology, &observation);
    // redis-py gives up after an error, but asks the next sentinel if MASTERS does not have its name.
    let master =
        sentinel.master(client.transport).filter(|_| has_quorum).map(|node| translate_endpoint(view, &node));
    let others = || sentinels(&topology, client.transport).filter(|node| node.node != cluster.id());
    let describe_master = |name: &str, master: &Endpoint| {
        let counts = [
            ("role-reported", "master".to_owned()),
            ("config-epoch", topology.epoch().to_string()),
            ("num-slaves", "0".to_owned()),
            ("num-other-sentinels", others().count().to_string()),
            ("quorum", (topology.nodes().len() / 2 + 1).to_string()),
        ];
        describe(identity(client, name, master, "master").into_iter().chain(counts))
    };
    if let SentinelCommand::MasterAddress(name)
    | SentinelCommand::Master(name)
    | SentinelCommand::Sentinels(name) = &command
    {
        sentinel.names.lock().remember(name);
    }
    Ok(match command {
        SentinelCommand::MasterAddress(_) => {
            let master = master.ok_or(ReplyError::MasterUnknown)?;
            Frame::Array(vec![Frame::text(host_for(client, &master)), Frame::text(master.port.to_string())])
        }
        SentinelCommand::Master(name) => describe_master(&name, &master.ok_or(ReplyError::MasterUnknown)?),
        SentinelCommand::Masters => {
            let names = sentinel.names.lock();
            let describe_name = |name: &String| Some(describe_master(name, master.as_ref()?));
            Frame::Array(names.configured().iter().filter_map(describe_name).collect())
        }
        SentinelCommand::Sentinels(_) => {
            let describe_other = |node: Endpoint| {
                let flags = if observation.is_reachable(node.node) {
                    "sentinel"
                } else {
                    "s_down,sentinel,disconnected"
                };
                describe(identity(client, &node.name.to_string(), &translate_endpoint(view, &node), flags))
            };
            Frame::Array(others().map(describe_other).collect())
        }
        SentinelCommand::CheckQuorum => {
            let usable = topology.nodes().keys().filter(|node| observation.is_reachable(**node)).count();
            if !has_quorum {
                return Err(ReplyError::NoQuorum(usable.to_string().into()));
            }
            Frame::Simple(
                format!("OK {usable} usable Sentinels. Quorum and failover authorization can be reached")
                    .into(),
            )
        }
        SentinelCommand::MyId => Frame::text(NodeName::of_node(&topology, cluster.id()).to_string()),
    })
}

/// The fields with which the description of any instance begins.
fn identity(client: &Client, name: &str, node: &Endpoint, flags: &str) -> [(&'static str, String); 5] {
    [
        ("name", name.to_owned()),
        ("ip", host_for(client, node)),
        ("port", node.port.to_string()),
        ("runid", node.name.to_string()),
        ("flags", flags.to_owned()),
    ]
}

fn describe(fields: impl IntoIterator<Item = (&'static str, String)>) -> Frame {
    Frame::fields(fields.into_iter().map(|(name, value)| (name, Frame::text(value))))
}
