//! This node's listen addresses and advertised addresses, and the initial nodes of a cluster.

use std::net::SocketAddr;

use rivermark_cluster::address;
use serde::{Deserialize, Deserializer, Serialize};

use super::{Config, Conflict};

/// One of the nodes that bootstrap the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct InitialNode {
    #[serde(deserialize_with = "whole_number")]
    pub id: u64,
    /// The address for other nodes, `host:port`.
    pub rpc_address: String,
    /// The address for clients without TLS, `host:port`. Empty if the node accepts none.
    #[serde(default)]
    pub resp_address: String,
    /// The address for clients that use TLS, `host:port`. Empty if the node accepts none.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub resp_tls_address: String,
    /// The address of the HTTP port, `host:port`.
    pub http_address: String,
}

/// Reads a number with or without quotes.
fn whole_number<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u64, D::Error> {
    let number = match serde_json::Value::deserialize(deserializer)? {
        serde_json::Value::String(text) => text.trim().parse().ok(),
        value => value.as_u64(),
    };
    number.ok_or_else(|| serde::de::Error::custom("id must be a positive integer"))
}

impl Config {
    /// `None` if the node accepts no clients without TLS.
    pub fn resp_listen(&self) -> Option<SocketAddr> {
        (self.port != 0).then(|| SocketAddr::new(self.bind, self.port))
    }

    /// `None` if the node accepts no clients that use TLS.
    pub fn resp_tls_listen(&self) -> Option<SocketAddr> {
        (self.tls_port != 0).then(|| SocketAddr::new(self.bind, self.tls_port))
    }

    /// The id and the addresses that this node advertises to the cluster.
    pub fn advertised(&self) -> InitialNode {
        let own = self.initial_nodes.iter().find(|node| node.id == self.node_id);
        let pick = |given: &str, listed: Option<&String>, bound: SocketAddr| match (given, listed) {
            ("", Some(listed)) => listed.clone(),
            ("", None) => bound.to_string(),
            (given, _) => given.to_owned(),
        };
        let resp_address = self.resp_listen().map(|bound| {
            let listed = own.map(|node| &node.resp_address).filter(|listed| !listed.is_empty());
            pick(&self.advertise_resp_address, listed, bound)
        });
        let resp_address = resp_address.unwrap_or_default();
        let resp_tls_address = self.resp_tls_listen().map(|bound| {
            let listed = own.map(|node| &node.resp_tls_address).filter(|listed| !listed.is_empty());
            let beside = resp_address.rsplit_once(':').map(|(host, _)| format!("{host}:{}", bound.port()));
            pick(&self.advertise_resp_tls_address, listed.or(beside.as_ref()), bound)
        });
        InitialNode {
            id: self.node_id,
            rpc_address: pick(
                &self.advertise_rpc_address,
                own.map(|node| &node.rpc_address),
                self.rpc_address,
            ),
            resp_address,
            resp_tls_address: resp_tls_address.unwrap_or_default(),
            http_address: pick(
                &self.advertise_http_address,
                own.map(|node| &node.http_address),
                self.http_address,
            ),
        }
    }

    /// The initial nodes, with this node as it advertises itself. Without a list, this node alone.
    pub fn bootstrap_nodes(&self) -> Vec<InitialNode> {
        if self.initial_nodes.is_empty() {
            return vec![self.advertised()];
        }
        let known = |node: &InitialNode| {
            if node.id == self.node_id { self.advertised() } else { node.clone() }
        };
        self.initial_nodes.iter().map(known).collect()
    }

    /// The number of replicas of each shard in a new cluster. A single node can only hold one.
    pub fn bootstrap_replication(&self) -> u32 {
        if self.initial_nodes.is_empty() { 1 } else { self.replication }
    }

    pub(super) fn check_addresses(&self) -> Result<(), Conflict> {
        let advertised = self.advertised();
        for (key, address) in [
            ("discovery-name", &self.discovery_name),
            ("advertise-rpc-address", &advertised.rpc_address),
            ("advertise-resp-address", &advertised.resp_address),
            ("advertise-resp-tls-address", &advertised.resp_tls_address),
            ("advertise-http-address", &advertised.http_address),
        ] {
            if address.is_empty() {
                continue;
            }
            check_address(key, address)?;
            let alone = self.initial_nodes.is_empty();
            if !alone && address.parse().is_ok_and(|a: SocketAddr| a.ip().is_unspecified()) {
                let reason = format!("{address} is a wildcard address: use one that others can connect to");
                return Err((key, reason));
            }
        }
        Ok(())
    }

    pub(super) fn check_initial_nodes(&self) -> Result<(), Conflict> {
        let fail = |key, reason| Err((key, reason));
        let nodes = &self.initial_nodes;
        for node in nodes {
            if node.id == 0 || nodes.iter().filter(|other| other.id == node.id).count() > 1 {
                return fail("initial-nodes", format!("node id {} is zero or listed twice", node.id));
            }
            if node.resp_address.is_empty() && node.resp_tls_address.is_empty() {
                let reason = format!("node {} has neither resp-address nor resp-tls-address", node.id);
                return fail("initial-nodes", reason);
            }
            let resp = [&node.resp_address, &node.resp_tls_address].into_iter().filter(|a| !a.is_empty());
            for address in [&node.rpc_address, &node.http_address].into_iter().chain(resp) {
                check_address("initial-nodes", address)?;
            }
        }
        let count = nodes.len() as u32;
        if count > 0 && self.replication > count {
            let reason = format!(
                "{} replicas per shard need as many nodes, but initial-nodes lists {count}: add nodes, or set \
                 replication to {count}",
                self.replication
            );
            return fail("replication", reason);
        }
        Ok(())
    }

    /// Explains which advertised ports other machines cannot reach, because this node listens only on loopback.
    pub fn unreachable_ports(&self) -> Vec<String> {
        let own = self.advertised();
        let listeners = [
            ("rpc-address", Some(self.rpc_address), own.rpc_address),
            ("http-address", Some(self.http_address), own.http_address),
            ("bind", self.resp_listen(), own.resp_address),
        ];
        let warning = |(key, listens, advertised): (&str, Option<SocketAddr>, String)| {
            let listens = listens.filter(|listens| listens.ip().is_loopback())?;
            // A name may well belong to this machine.
            let elsewhere =
                advertised.parse::<SocketAddr>().is_ok_and(|advertised| !advertised.ip().is_loopback());
            elsewhere
                .then(|| format!("{key}: this node advertises {advertised}, but only listens on {listens}"))
        };
        listeners.into_iter().filter_map(warning).collect()
    }
}

fn check_address(key: &'static str, address: &str) -> Result<(), Conflict> {
    if address::split(address).is_some() {
        return Ok(());
    }
    Err((key, format!("{address:?} is not host:port, such as node-1:6379 or [::1]:6379")))
}
