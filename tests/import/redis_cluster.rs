//! A cluster of Redis or Valkey, and the steps of resharding it.

use rivermark_tests::{Flavor, RedisServer, Reply};

use crate::import::client::{Client, number, wait_until};

pub struct RedisCluster {
    pub servers: Vec<RedisServer>,
}

/// A slot that is migrating between two nodes.
#[derive(Clone, Copy)]
pub struct Migration {
    slot: i64,
    from: usize,
    to: usize,
}

impl RedisCluster {
    /// The first two nodes share the slots: the tag `b` is on node 0, and `a` on node 1. The others have none.
    pub fn start(flavor: Flavor, nodes: usize, extra: &[&str]) -> Self {
        let options = [&["--cluster-enabled", "yes", "--repl-diskless-sync-delay", "0"], extra].concat();
        let cluster =
            Self { servers: (0..nodes).map(|_| RedisServer::start_flavor(flavor, &options)).collect() };
        for node in 0..nodes {
            let mut client = cluster.client(node);
            // Otherwise a node that gives away its last slot becomes a replica. Redis 5 lacks the setting.
            client.send("CONFIG SET cluster-allow-replica-migration no");
            client.run(&format!("CLUSTER SET-CONFIG-EPOCH {}", node + 1));
            if node < 2 {
                let slots = (node * 8192..(node + 1) * 8192).map(|slot| slot.to_string());
                client.run(&format!("CLUSTER ADDSLOTS {}", slots.collect::<Vec<_>>().join(" ")));
            }
            for other in 0..node {
                client.run(&format!("CLUSTER MEET 127.0.0.1 {}", cluster.port(other)));
            }
        }
        cluster.settle();
        cluster
    }

    pub fn port(&self, node: usize) -> u16 {
        self.servers[node].port()
    }

    pub fn client(&self, node: usize) -> Client {
        Client::open(self.port(node))
    }

    pub fn id(&self, node: usize) -> String {
        self.client(node).text("CLUSTER MYID")
    }

    /// Waits until all nodes serve, know each other, and agree on the owners of the slots.
    pub fn settle(&self) {
        let view = |node| {
            let mut client = self.client(node);
            let info = client.text("CLUSTER INFO");
            let nodes = client.text("CLUSTER NODES");
            let owners = client.send("CLUSTER SLOTS");
            let owners = owners.items().iter().map(|range| format!("{:?}", &range.items()[..3]));
            let is_whole = nodes.lines().count() == self.servers.len() && !nodes.contains("handshake");
            (info.contains("cluster_state:ok") && is_whole).then(|| owners.collect::<Vec<_>>())
        };
        wait_until("the cluster has settled", || {
            view(0)
                .is_some_and(|first| (1..self.servers.len()).all(|node| view(node).as_ref() == Some(&first)))
        });
    }

    /// Follows redirects, as a client of a cluster does.
    pub fn send(&self, line: &str) -> Reply {
        let mut client = self.client(1);
        let mut reply = Reply::Null;
        wait_until(line, || {
            reply = client.send(line);
            for _ in 0..3 {
                let Reply::Error(error) = &reply else { break };
                let Some((kind @ ("MOVED" | "ASK"), to)) = error.split_once(' ') else { break };
                client =
                    Client::open(to.rsplit(':').next().and_then(|port| port.parse().ok()).expect("a port"));
                if kind == "ASK" {
                    client.run("ASKING");
                }
                reply = client.send(line);
            }
            let is_temporary =
                |error: &str| ["MOVED", "CLUSTERDOWN", "LOADING"].iter().any(|code| error.starts_with(code));
            !matches!(&reply, Reply::Error(error) if is_temporary(error))
        });
        reply
    }

    /// The node that owns the slot of a hash tag.
    pub fn owner(&self, tag: &str) -> usize {
        let mut client = self.client(1);
        let slot = client.number(&format!("CLUSTER KEYSLOT {tag}"));
        let ranges = client.send("CLUSTER SLOTS");
        let mut ranges = ranges.items().iter().map(Reply::items);
        let owner = &ranges
            .find(|range| (number(&range[0])..=number(&range[1])).contains(&slot))
            .expect("an owner")[2];
        (0..).find(|node| i64::from(self.port(*node)) == number(&owner.items()[1])).expect("a node")
    }

    pub fn begin_migration(&self, tag: &str, to: usize) -> Migration {
        let slot = self.client(1).number(&format!("CLUSTER KEYSLOT {tag}"));
        let from = self.owner(tag);
        self.client(to).run(&format!("CLUSTER SETSLOT {slot} IMPORTING {}", self.id(from)));
        self.client(from).run(&format!("CLUSTER SETSLOT {slot} MIGRATING {}", self.id(to)));
        Migration { slot, from, to }
    }

    /// Returns false if no key is left to move.
    pub fn move_key(&self, Migration { slot, from, to }: Migration) -> bool {
        let mut from = self.client(from);
        let keys = from.send(&format!("CLUSTER GETKEYSINSLOT {slot} 1"));
        let Some(key) = keys.items().first().and_then(Reply::text) else { return false };
        from.run(&format!("MIGRATE 127.0.0.1 {} {key} 0 60000 REPLACE", self.port(to)));
        true
    }

    pub fn finish_migration(&self, migration: Migration) {
        while self.move_key(migration) {}
        let Migration { slot, from, to } = migration;
        let id = self.id(to);
        for node in [to, from].into_iter().chain(0..self.servers.len()) {
            // Replicas refuse it.
            self.client(node).send(&format!("CLUSTER SETSLOT {slot} NODE {id}"));
        }
    }

    /// Leaves the keys that have moved where they are.
    pub fn abort_migration(&self, Migration { slot, from, to }: Migration) {
        for node in [from, to].into_iter() {
            self.client(node).run(&format!("CLUSTER SETSLOT {slot} STABLE"));
        }
    }
}
