//! Redis deployment types, and the faults that can be injected into each.

use rand::RngExt;
use rand::rngs::StdRng;
use rivermark_tests::{Flavor, RedisServer, Reply};

use crate::import::client::{Client, wait_until};
use crate::import::link::Link;
use crate::import::redis_cluster::{Migration, RedisCluster};

pub const TAGS: [&str; 3] = ["a", "b", "c"];

pub enum Deployment {
    Single(RedisServer),
    /// The import reads the replica, which is the second server.
    Replica([RedisServer; 2], Link),
    /// The import reads through an address that follows the primary, which is the first server.
    Failover {
        servers: [RedisServer; 2],
        replication: Link,
        address: Link,
    },
    /// Node 3 is a replica of node 0, or the other way round.
    Cluster {
        cluster: RedisCluster,
        migration: Option<Migration>,
        replica: usize,
    },
}

impl Deployment {
    pub fn start(kind: u64, flavor: Flavor) -> Self {
        let server = || RedisServer::start_flavor(flavor, &["--repl-diskless-sync-delay", "0"]);
        let pair = || {
            let servers = [server(), server()];
            let link = Link::to(servers[0].port());
            replicate(&servers[1], &link);
            (servers, link)
        };
        match kind % 4 {
            0 => Self::Single(server()),
            1 => {
                let (servers, link) = pair();
                Self::Replica(servers, link)
            }
            2 => {
                let (servers, replication) = pair();
                Self::Failover { address: Link::to(servers[0].port()), servers, replication }
            }
            _ => {
                let cluster = RedisCluster::start(flavor, 4, &[]);
                cluster.client(3).run(&format!("CLUSTER REPLICATE {}", cluster.id(0)));
                await_link(cluster.port(3));
                Self::Cluster { cluster, migration: None, replica: 3 }
            }
        }
    }

    /// The port that the import reads from.
    pub fn port(&self) -> u16 {
        match self {
            Self::Single(server) | Self::Replica([_, server], _) => server.port(),
            Self::Failover { address, .. } => address.port,
            Self::Cluster { cluster, .. } => cluster.port(1),
        }
    }

    /// Sends a command to the server that applications write to.
    pub fn send(&self, line: &str) -> Reply {
        match self {
            Self::Single(primary)
            | Self::Replica([primary, _], _)
            | Self::Failover { servers: [primary, _], .. } => Client::open(primary.port()).send(line),
            Self::Cluster { cluster, .. } => cluster.send(line),
        }
    }

    /// Performs a maintenance step that loses no data and must not stop the import.
    pub fn maintain(&mut self, random: &mut StdRng) {
        match self {
            Self::Cluster { cluster, migration, replica } => match *migration {
                Some(open) if cluster.move_key(open) => {}
                Some(open) => {
                    cluster.finish_migration(open);
                    *migration = None;
                }
                None => {
                    let tag = TAGS[random.random_range(0..3)];
                    let to = [3 - *replica, 1, 2][random.random_range(0..3)];
                    *migration = (cluster.owner(tag) != to).then(|| cluster.begin_migration(tag, to));
                }
            },
            _ if random.random_ratio(1, 4) => drop(self.send("SAVE")),
            _ => {}
        }
    }

    /// Injects a fault, and returns its description.
    pub fn disrupt(&mut self, random: &mut StdRng) -> &'static str {
        match (self, random.random_range(0..3)) {
            (Self::Single(server), 0) => {
                Client::open(server.port()).run("FLUSHALL");
                "flush"
            }
            (Self::Replica(_, link) | Self::Failover { replication: link, .. }, 0) => {
                link.hold(true);
                "silent link"
            }
            (Self::Replica([_, replica], link), 1) => {
                link.hold(false);
                restart(replica, random);
                replicate(replica, link);
                "restart of the replica"
            }
            (Self::Single(server) | Self::Replica([server, _], _), _) => restart(server, random),
            (Self::Failover { servers, replication, address }, _) => {
                servers[0].kill();
                servers.swap(0, 1);
                Client::open(servers[0].port()).run("REPLICAOF NO ONE");
                for link in [&address, &replication].into_iter() {
                    link.route_to(servers[0].port());
                }
                replication.hold(false);
                servers[1].restart();
                replicate(&servers[1], replication);
                "failover"
            }
            (Self::Cluster { cluster, migration, replica }, choice) => {
                for open in migration.take().into_iter() {
                    cluster.finish_migration(open);
                }
                cluster.settle();
                if choice == 0 {
                    let done = restart(&mut cluster.servers[1], random);
                    cluster.client(1).send("CONFIG SET cluster-allow-replica-migration no");
                    cluster.settle();
                    return done;
                }
                take_over(cluster, replica)
            }
        }
    }
}

fn take_over(cluster: &RedisCluster, replica: &mut usize) -> &'static str {
    let mut promoted = cluster.client(*replica);
    promoted.run("CLUSTER FAILOVER TAKEOVER");
    *replica = 3 - *replica;
    let mut demoted = cluster.client(*replica);
    wait_until("the old primary is a replica", || {
        !demoted.send(&format!("CLUSTER REPLICATE {}", promoted.text("CLUSTER MYID"))).is_error()
    });
    await_link(demoted.port);
    cluster.settle();
    "failover"
}

fn restart(server: &mut RedisServer, random: &mut StdRng) -> &'static str {
    let done = ["restart with all data", "restart from the last snapshot", "restart without data"]
        [random.random_range(0..3)];
    if done.contains("all") {
        Client::open(server.port()).send("SAVE");
    } else if done.contains("without") {
        let _ = std::fs::remove_file(server.directory().join("dump.rdb"));
    }
    server.restart();
    wait_until("the server has loaded", || !Client::open(server.port()).send("DBSIZE").is_error());
    done
}

fn replicate(replica: &RedisServer, link: &Link) {
    let command = format!("REPLICAOF 127.0.0.1 {}", link.port);
    wait_until("the server has loaded", || !Client::open(replica.port()).send(&command).is_error());
    await_link(replica.port());
}

fn await_link(replica: u16) {
    wait_until("the replica is linked", || {
        Client::open(replica).text("INFO replication").contains("link_status:up")
    });
}
