//! Builds the node's loops from its components, and starts them.

use std::any::Any;
use std::sync::Arc;

use rivermark_cluster::{METADATA, Machine};
use rivermark_raft_log::RaftLog;
use rivermark_types::{ReplicaId, ShardId};
use tokio::task::JoinHandle;

use crate::node::bootstrap::announce::Announcer;
use crate::node::bootstrap::bootstrapper::Bootstrapper;
use crate::node::bootstrap::catch_up;
use crate::node::bootstrap::discovery;
use crate::node::bootstrap::founder::Founder;
use crate::node::bootstrap::join::Joiner;
use crate::node::hosting::HostingController;
use crate::node::leadership::balance::LeaderBalancer;
use crate::node::leadership::election_monitor::ElectionMonitor;
use crate::node::leadership::fast_failover::FastFailover;
use crate::node::leadership::stall_monitor::StallMonitor;
use crate::node::options::Role;
use crate::node::peers::watch::{PeerWatchTasks, PeerWatcher};
use crate::node::reconcile::Reconciler;
use crate::node::repair::rebuild::ReplicaRebuilder;
use crate::node::repair::{audit, failures, rollback_evidence};
use crate::node::starter::ReplicaStarter;
use crate::node::{RaftNode, disk_space, time};
use crate::replica::apply::Observers;
use crate::replica::engine::ReplicaContext;
use crate::replica::history::HistoryContext;
use crate::replica::network::ReplicaNetwork;
use crate::runtime::spawn;
use crate::transport::heartbeats::Heartbeats;

impl RaftNode {
    pub(super) fn watcher(&self) -> PeerWatcher {
        PeerWatcher {
            node: self.options.node_id,
            discovery: Arc::clone(&self.discovery),
            peers: Arc::clone(&self.peers),
            view: Arc::clone(&self.view),
            fast_failover: FastFailover {
                lease_reads: self.options.timing.lease_reads,
                hosted: Arc::clone(&self.hosted),
                lifetime: Arc::clone(&self.lifetime),
            },
        }
    }

    /// Returns `None` on a router, which hosts nothing.
    pub(super) fn hosting(&self) -> Option<HostingController> {
        let (node, log) = (self.options.node_id, self.directory.log.as_ref()?);
        let starter = ReplicaStarter {
            context: self.replica_context(log),
            initial: Arc::clone(&self.initial),
            view: Arc::clone(&self.view),
            directory: Arc::clone(&self.directory),
            hosted: Arc::clone(&self.hosted),
        };
        let bootstrapper = Bootstrapper {
            node,
            initial: Arc::clone(&self.initial),
            directory: Arc::clone(&self.directory),
            starter,
            blockers: Arc::clone(&self.bootstrap_blockers),
        };
        Some(HostingController {
            node,
            view: Arc::clone(&self.view),
            directory: Arc::clone(&self.directory),
            hosted: Arc::clone(&self.hosted),
            bootstrapper,
            removals: Arc::clone(&self.removals),
            founder: Founder::new(Arc::clone(&self.metadata)),
        })
    }

    fn replica_context(&self, log: &RaftLog) -> ReplicaContext {
        let (options, snapshots) = (&self.options, &self.directory.snapshots);
        let (view, leaders) = (Arc::clone(&self.view), Arc::clone(&self.view.leaders));
        let [placed, moving, versioned] = [(); 3].map(|()| Arc::clone(&view));
        let peers_up = view.peers.up();
        let on_fatal = failures::on_fatal(&self.hosted, &self.lifetime, log, snapshots);
        ReplicaContext {
            node: options.node_id,
            clocks: Arc::clone(&self.clocks),
            timing: options.timing,
            ticker: self.ticker,
            load: Arc::clone(&self.load),
            log: log.clone(),
            snapshots: snapshots.clone(),
            history: HistoryContext {
                node: Arc::clone(&self.directory.history),
                placement: Arc::new(move |shard| placed.placement(shard)),
                peers_up: Arc::new(move || peers_up.borrow().clone()),
                is_moving_here: Arc::new(move |shard| moving.is_moving_here(shard)),
                move_throttle: Arc::clone(&self.move_throttle),
                version: Arc::new(move || versioned.topology().version()),
                on_lost: failures::on_history_lost(&self.hosted),
                on_fatal: Arc::clone(&on_fatal),
            },
            snapshot_log_bytes: options.snapshot_log_bytes,
            metadata: METADATA,
            streams: options.streams,
            observers: Observers {
                effects: Arc::clone(&options.effect_sink),
                metadata: Arc::new(move |machine| {
                    let machine: &dyn Any = machine;
                    let machine: &Machine =
                        machine.downcast_ref().expect("the metadata shard has this machine");
                    view.publish_local(machine.topology());
                }),
                leadership: Arc::new(move |shard, leadership, members| {
                    leaders.record_local(shard, leadership, members);
                }),
            },
            network: ReplicaNetwork {
                shard: ShardId::METADATA,
                replica: ReplicaId::new(options.node_id, 0),
                log: log.clone(),
                peers: Arc::clone(&self.peers),
                heartbeats: Arc::new(Heartbeats::new(Arc::clone(&self.peers), Arc::clone(&self.clocks))),
                cluster: self.view.id(),
                watermarks: Arc::clone(&self.directory.watermarks),
                histories: Arc::clone(&self.directory.histories),
                pin_snapshot: self.directory.history.snapshot_pinner(),
                quorum_evidence: Arc::default(),
                log_end: Default::default(),
                urgent_commit: Default::default(),
                snapshot_transfers: Arc::default(),
                was_rolled_back: Arc::default(),
                on_rollback: failures::on_rollback(&self.hosted),
            },
            on_fatal,
        }
    }

    pub(super) fn start_loops(
        &self,
        watcher: Arc<PeerWatcher>,
        hosting: Option<HostingController>,
    ) -> Vec<JoinHandle<()>> {
        let stopping = || self.lifetime.stopping();
        let name = self.options.discovery_name.clone();
        self.discovery
            .contacts
            .set_discovery_obstacle(name.as_ref().map(|name| format!("looking up {name}")));
        let mut loops = vec![
            spawn(self.reconciler(watcher, hosting).run(self.ticker)),
            spawn(Arc::clone(&self.discovery).run(self.ticker)),
            spawn(self.balancer().run(self.ticker)),
            spawn(catch_up::run(Arc::clone(&self.view), Arc::clone(&self.metadata), stopping())),
            spawn(Arc::new(self.rebuilder()).run(self.ticker, stopping())),
            spawn(rollback_evidence::run(
                Arc::clone(&self.hosted),
                Arc::clone(&self.directory),
                Arc::clone(&self.view),
                self.ticker,
                stopping(),
            )),
            spawn(Arc::clone(&self.removals.verifier.scrubber).run()),
            spawn(audit::run(
                Arc::clone(&self.comparer),
                self.options.protocol_version,
                self.options.compare_every,
                stopping(),
            )),
        ];
        loops.extend(name.map(|name| spawn(discovery::name::run(Arc::clone(&self.discovery), name))));
        if self.options.role == Role::Replica {
            let (directory, view) = (Arc::clone(&self.directory), Arc::clone(&self.view));
            loops.push(spawn(disk_space::reclaim(
                self.options.node_id,
                directory,
                view,
                self.ticker,
                stopping(),
            )));
            loops.push(spawn(self.election_monitor().run()));
            let probing = time::probe_clocks(
                Arc::clone(&self.clocks),
                Arc::clone(&self.hosted),
                Arc::clone(&self.view),
                self.ticker,
                stopping(),
            );
            loops.push(spawn(probing));
        }
        loops
    }

    fn reconciler(&self, watcher: Arc<PeerWatcher>, hosting: Option<HostingController>) -> Reconciler {
        let announcer = Announcer {
            node: self.options.node_id,
            advertised: hosting.as_ref().map(|_| self.options.advertised.clone()),
            zone: self.options.zone.clone(),
            view: Arc::clone(&self.view),
            initial: Arc::clone(&self.initial),
            directory: Arc::clone(&self.directory),
            hosted: Arc::clone(&self.hosted),
            metadata: Arc::clone(&self.metadata),
        };
        Reconciler {
            view: Arc::clone(&self.view),
            directory: Arc::clone(&self.directory),
            discovery: Arc::clone(&self.discovery),
            watch_tasks: PeerWatchTasks::new(watcher),
            hosting,
            announcer,
            lifetime: Arc::clone(&self.lifetime),
        }
    }

    fn balancer(&self) -> LeaderBalancer {
        LeaderBalancer {
            node: self.options.node_id,
            view: Arc::clone(&self.view),
            hosted: Arc::clone(&self.hosted),
            info: self.directory.info.clone(),
            clocks: Arc::clone(&self.clocks),
            peers: Arc::clone(&self.peers),
            lifetime: Arc::clone(&self.lifetime),
        }
    }

    fn election_monitor(&self) -> ElectionMonitor {
        ElectionMonitor {
            ticker: self.ticker,
            timing: self.options.timing,
            hosted: Arc::clone(&self.hosted),
            leaders: Arc::clone(&self.view.leaders),
            stalls: StallMonitor {
                tick: std::time::Duration::from_millis(self.options.timing.heartbeat_ms),
                disk: Arc::clone(&self.directory.disk),
                disk_timer: Default::default(),
                view: Arc::clone(&self.view),
                info: self.directory.info.clone(),
                stalled_ms: Arc::clone(&self.stalled_ms),
            },
            stopping: self.lifetime.stopping(),
        }
    }

    fn rebuilder(&self) -> ReplicaRebuilder {
        let joiner = Joiner {
            caller: self.comparer.caller.clone(),
            view: Arc::clone(&self.view),
            directory: Arc::clone(&self.directory),
            hosted: Arc::clone(&self.hosted),
        };
        ReplicaRebuilder {
            node: self.options.node_id,
            view: Arc::clone(&self.view),
            directory: Arc::clone(&self.directory),
            hosted: Arc::clone(&self.hosted),
            joiner: Arc::new(joiner),
            counters: self.scrub_counters(),
            removals: Arc::clone(&self.removals),
        }
    }
}
