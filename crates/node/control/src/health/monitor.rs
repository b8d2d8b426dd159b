//! Polls all nodes for their status, and combines the responses into the status of the cluster.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::future::join_all;
use parking_lot::Mutex;
use rivermark_cluster::planner::{self, Absences, Plan};
use rivermark_cluster::{Adoption, Topology};
use rivermark_commands::limit::Limit;
use rivermark_config::{Config, GoalFile, Role};
use rivermark_inspect::status::{ClusterStatus, Finding, Kind};
use rivermark_inspect::usage::Usage;
use rivermark_raft::{Failure, ReplicaStatus, TIME_AHEAD_MAX_MS, offload};
use rivermark_server::clients::Clients;
use rivermark_server::clients::access::Access;
use rivermark_server::cluster::handle::ClusterHandle;
use rivermark_server::cluster::health::{ClusterHealth, HealthSummary, ShardUsage};
use rivermark_server::node::disk_limit::DiskLimit;
use rivermark_server::process::version::VERSION;
use rivermark_server::security::tls::Certificates;
use rivermark_server::telemetry::Telemetry;
use rivermark_shards::stored_by;
use rivermark_stream::Machine;
use rivermark_types::{NodeId, ShardId};
use rivermark_wire::peer as wire;
use rivermark_wire::peer::peer_client::PeerClient;
use rivermark_wire::peer::{NodeStatus, NodeUsage, ResourcePressure, Router, StatusRequest, StorageStatus};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::health::absences::AbsenceTracker;
use crate::health::assembly::{all_routers, assemble};
use crate::health::certificates::CertificateCheck;
use crate::health::checks::clients::{self, ClientHints};
use crate::health::checks::credentials::{self, ConfiguredPasswords, is_default_open};
use crate::health::checks::{copies, goal_files, leaders, pins, pressure_findings, refusals};
use crate::health::events::Events;
use crate::health::goal::{Leaderless, progress, statistics};
use crate::health::history::{HEALTH_CHECK_INTERVAL, HealthHistory};
use crate::health::replica_report::replica_to_wire;
use crate::health::routers::Routers;
use crate::health::status::LocalNodeInfo;
use crate::health::workload::{is_saturated, shard_loads};
use crate::health::{advice, archive, sharing, standby};

const LOG_TARGET: &str = "rivermark_server::health::monitor";
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);

/// Reports this node's status, and monitors the cluster's health by polling the other nodes.
pub struct HealthMonitor {
    config: Arc<Config>,
    pub(crate) cluster: Arc<ClusterHandle>,
    clients: Arc<Clients>,
    access: Arc<Access>,
    telemetry: Arc<Telemetry>,
    pub certificates: Option<Arc<CertificateCheck>>,
    passwords: Mutex<ConfiguredPasswords>,
    pub client_hints: ClientHints,
    /// What this node's clients did between the last two checks.
    sampled: Mutex<wire::Workload>,
    leaderless: Mutex<Leaderless>,
    absences: Mutex<AbsenceTracker>,
    /// Whether a shard's time was ahead at the last check.
    was_time_ahead: AtomicBool,
    /// What `goal-file` held when it was last read; `None` if there is no such setting.
    pub goal_file: Mutex<Option<Result<GoalFile, String>>>,
    pub has_unusable_password_file: AtomicBool,
    pub has_suspicious_password: AtomicBool,
    started: Instant,
    /// The cluster's health over successive checks.
    pub health: HealthHistory,
    pub events: Events,
    /// The latest sample of this node.
    pub pressure: Mutex<ResourcePressure>,
    disk: Arc<DiskLimit>,
    pub usage: Mutex<Option<NodeUsage>>,
    /// The routers that poll this node.
    pub routers: Routers,
}

impl HealthMonitor {
    pub fn new(
        config: Arc<Config>,
        cluster: Arc<ClusterHandle>,
        (clients, access): (Arc<Clients>, Arc<Access>),
        telemetry: Arc<Telemetry>,
        certificates: Option<Arc<Certificates>>,
        client_hints: ClientHints,
        disk: Arc<DiskLimit>,
    ) -> Self {
        let health = HealthHistory::default();
        let routers = Routers::default();
        let certificates = certificates.map(|it| Arc::new(CertificateCheck::new(it, Arc::clone(&cluster))));
        Self {
            config,
            cluster,
            clients,
            access,
            telemetry,
            certificates,
            passwords: Mutex::default(),
            client_hints,
            sampled: Mutex::default(),
            leaderless: Mutex::default(),
            absences: Mutex::default(),
            was_time_ahead: AtomicBool::new(false),
            goal_file: Mutex::default(),
            has_unusable_password_file: false.into(),
            has_suspicious_password: false.into(),
            started: Instant::now(),
            health,
            events: Events::default(),
            pressure: Mutex::default(),
            disk,
            usage: Mutex::default(),
            routers,
        }
    }

    /// Checks the cluster periodically, until the node stops.
    pub async fn run(self: Arc<Self>, stopping: CancellationToken) {
        let mut ticks = self.cluster.raft.ticks(HEALTH_CHECK_INTERVAL);
        let mut sampled_at = self.started;
        loop {
            tokio::select! {
                _ = ticks.tick() => {}
                () = stopping.cancelled() => return,
            }
            let since = std::mem::replace(&mut sampled_at, Instant::now());
            self.sample_load(sampled_at - since);
            let pressure = pressure_findings(&self.cluster_status().await, self.cluster.id().get());
            if let Some(reason) = pressure.first() {
                if self.cluster.raft.leadership_hold().is_none_or(|hold| hold.last != Failure::Overloaded) {
                    tracing::warn!(target: LOG_TARGET,
                        "{}, so it is transferring leadership to other nodes where possible",
                        reason.what
                    );
                }
                self.cluster.raft.note_overload();
            }
        }
    }

    /// ACL SETUSER may have set a password since the node started.
    pub(super) fn ignored_password(&self) -> Option<String> {
        if is_default_open(&self.cluster.topology()) { self.config.ignored_password() } else { None }
    }

    fn has_password(&self) -> bool {
        self.config.requirepass.get().reveal().is_some()
            || !self.config.requirepass_file.as_os_str().is_empty()
    }

    fn password(&self) -> Option<wire::ConfiguredPassword> {
        let described = credentials::describe_password(&self.config.passwords(), &self.cluster.topology())?;
        let has_unusable_file = self.has_unusable_password_file.load(Relaxed);
        let is_suspicious = self.has_suspicious_password.load(Relaxed);
        Some(wire::ConfiguredPassword { has_unusable_file, is_suspicious, ..described })
    }

    fn sample_load(&self, elapsed: Duration) {
        let topology = self.cluster.topology();
        let writes = self.telemetry.slot_load.take();
        let replicas = self.cluster.raft.replicas();
        let saturated = replicas
            .iter()
            .filter(|replica| is_saturated(replica.take_busy_time(), elapsed) && replica.is_leader());
        *self.sampled.lock() = wire::Workload {
            shards: shard_loads(&writes, elapsed, |slot| topology.shard_of(slot).map(ShardId::get)),
            avoidable_waits_per_second: self.telemetry.take_avoidable_waits() / elapsed.as_secs().max(1),
            cross_shard_waits_per_second: self.telemetry.take_cross_shard_waits() / elapsed.as_secs().max(1),
            saturated_shards: saturated.map(|replica| replica.shard().get()).collect(),
            ..wire::Workload::default()
        };
    }

    fn workload(&self) -> wire::Workload {
        let colocation = self.telemetry.colocation.latest().map(|(age, [one, other])| wire::Colocation {
            age_ms: u64::try_from(age.as_millis()).unwrap_or(u64::MAX),
            one: one.into(),
            other: other.into(),
            node: None,
        });
        let topology = self.cluster.topology();
        let now = self.cluster.raft.now();
        let recorded = topology.colocation(now).map(|recorded| {
            let [one, other] = recorded.names.clone();
            wire::Colocation {
                age_ms: now.since_ms(recorded.at),
                one,
                other,
                node: Some(recorded.node.get()),
            }
        });
        let colocation = colocation.into_iter().chain(recorded).min_by_key(|it| it.age_ms);
        let users = sharing::of_users(&self.access.accounts(), &self.clients, &self.telemetry.refusals);
        wire::Workload { node: self.cluster.id().get(), colocation, users, ..self.sampled.lock().clone() }
    }

    /// The role, the addresses and the configuration file of this node.
    pub fn local_node_info(&self, is_external: bool) -> LocalNodeInfo {
        let node = self.config.advertised();
        let view = self.config.address_view(is_external);
        let external = is_external.then(|| rivermark_config::InitialNode {
            id: node.id,
            rpc_address: view.translate(&node.rpc_address),
            resp_address: view.translate(&node.resp_address),
            resp_tls_address: view.translate(&node.resp_tls_address),
            http_address: view.translate(&node.http_address),
        });
        let config_file = self.config.file.as_ref().and_then(|file| std::path::absolute(file).ok());
        LocalNodeInfo { role: self.config.role, node, external, config_file }
    }

    /// Handles another node's status request.
    pub fn answer(&self, request: StatusRequest) -> NodeStatus {
        if let Some(router) = request.router {
            self.routers.record(router, request.workload);
        }
        self.local(request.wants_workloads)
    }

    fn local(&self, with_workloads: bool) -> NodeStatus {
        let raft = &self.cluster.raft;
        let pressure = *self.pressure.lock();
        let stored = stored_by(&raft.replicas());
        let exceeds_maxmemory = (1..stored).contains(&self.config.maxmemory.get());
        let to_wire = |status: &ReplicaStatus| {
            let running = raft.replica(status.shard);
            let mut report = replica_to_wire(status, running.as_deref());
            report.usage =
                running.map(|it| it.with_machine(|machine| sharing::of_replica(machine, with_workloads)));
            if status.shard == ShardId::METADATA {
                report.copy_progress = standby::local_progress(raft);
                report.archive = archive::local_progress(raft);
            }
            report
        };
        let lost_files = raft.lost_files().into_iter().map(|file| wire::LostFile {
            shard: file.shard.get(),
            path: std::path::absolute(&file.path).unwrap_or(file.path).display().to_string(),
        });
        let other_clusters = raft.cluster_conflicts().into_iter().map(|conflict| wire::OtherCluster {
            id: format!("{:032x}", conflict.cluster),
            addresses: conflict.nodes.into_values().collect(),
        });
        NodeStatus {
            id: raft.node_id().get(),
            version: VERSION.to_owned(),
            uptime_ms: u64::try_from(self.started.elapsed().as_millis()).unwrap_or(u64::MAX),
            topology_epoch: self.cluster.topology().epoch(),
            replicas: raft.statuses().iter().map(to_wire).collect(),
            clients: self.clients.count() as u64,
            clock_ahead_ms: raft.clock_ahead_ms(),
            detours: raft.relayed_peers().into_iter().map(NodeId::get).collect(),
            routers: self.routers.recent(),
            vitals: Some(pressure),
            disk_stall: raft.disk_stall(),
            open_to_all: self.config.is_open_to_all(),
            ignored_password: self.ignored_password().unwrap_or_default(),
            replicas_rebuilt: raft.scrub_counters().rebuilt.load(Relaxed),
            exceeds_maxmemory,
            largest_data: self.largest_data(pressure.lacks_memory, exceeds_maxmemory).unwrap_or_default(),
            has_password: Some(self.has_password()),
            password: self.password(),
            refusals: refusals::counts(&self.telemetry.refusals),
            hints: self.own_hints().into_iter().map(Into::into).collect(),
            findings: self.own_findings().into_iter().map(Into::into).collect(),
            lost_files: lost_files.collect(),
            disconnected_from: self.disconnected_from(),
            is_stopping: raft.is_stopping(),
            other_clusters: other_clusters.collect(),
            storage: Some(self.disk.storage()),
            usage: *self.usage.lock(),
            move_bytes_per_second: Some(self.config.move_bytes_per_second()).filter(|rate| *rate > 0),
            configured_goal: self
                .goal_file
                .lock()
                .as_ref()
                .map(|read| format!("{read:?}"))
                .unwrap_or_default(),
            workload: with_workloads.then(|| self.workload()),
            router_workloads: if with_workloads { self.routers.workloads() } else { Vec::new() },
            ..NodeStatus::default()
        }
    }

    /// `None` while the node has room. `maxmemory` counts all that is stored, as the limit on disk space does.
    fn largest_data(&self, lacks_memory: bool, exceeds_maxmemory: bool) -> Option<String> {
        if !lacks_memory && !exceeds_maxmemory && !self.disk.is_short() {
            return None;
        }
        let replicas = self.cluster.raft.replicas();
        let usage =
            replicas.iter().map(|it| it.with_machine(|machine: &Machine| sharing::of_replica(machine, true)));
        sharing::largest_data(&Vec::from_iter(usage), if lacks_memory { Limit::Memory } else { Limit::Disk })
    }

    fn own_hints(&self) -> Vec<Finding> {
        let mut hints = self.client_hints.check();
        hints.extend(
            self.cluster
                .raft
                .leadership_hold()
                .and_then(|hold| leaders::passed_over(self.cluster.id(), hold)),
        );
        let node = self.cluster.id();
        let clones = self.cluster.raft.clones();
        hints.extend(pins::of_disk(
            node,
            self.disk.storage().disk_used_bytes,
            &clones.pinned_disk_bytes_by_holder(),
        ));
        let usage = self.usage.lock().unwrap_or_default();
        let holders = || clones.holders_of_memory();
        hints.extend(pins::of_memory(
            node,
            usage.memory_resident_bytes,
            usage.memory_retained_bytes,
            holders,
        ));
        hints
    }

    fn own_findings(&self) -> Vec<Finding> {
        let unverified = self.cluster.raft.unverified_shards();
        let mut findings: Vec<_> =
            unverified.iter().map(|(shard, reason)| copies::unverified(*shard, reason)).collect();
        let unfitting = self.cluster.raft.replicas().into_iter();
        findings.extend(
            unfitting.filter_map(|it| Some(copies::no_room_for_snapshot(it.shard(), it.refused_snapshot()?))),
        );
        findings.extend(refusals::findings(self.cluster.id(), &self.telemetry.refusals.episodes()));
        findings.extend(self.certificates.iter().flat_map(|check| check.findings()));
        findings
    }

    fn disconnected_from(&self) -> Vec<u64> {
        let topology = self.cluster.topology();
        let up = self.cluster.raft.peers_up().borrow().clone();
        let others = topology.nodes().keys().filter(|id| **id != self.cluster.id());
        others.filter(|id| !up.contains(id)).map(|id| id.get()).collect()
    }

    /// Polls every node for its status, and runs the health checks on the responses. A node that does not respond in
    /// time is shown as unreachable.
    pub async fn cluster_status(&self) -> ClusterStatus {
        self.check(self.cluster.topology(), &self.poll_nodes().await).await
    }

    /// Also returns the responses, which have the workloads of the nodes and routers.
    pub(super) async fn cluster_status_with_workloads(&self) -> (ClusterStatus, Vec<NodeStatus>) {
        let topology = self.cluster.topology();
        let responses = self.poll(true).await;
        (self.check(topology, &responses).await, responses.into_values().flatten().collect())
    }

    async fn check(
        &self,
        topology: Arc<Topology>,
        responses: &BTreeMap<NodeId, Option<NodeStatus>>,
    ) -> ClusterStatus {
        let mut status = assemble(&topology, responses);
        status.routers = all_routers(self.as_router(), responses);
        self.absences.lock().update(&mut status.nodes, Instant::now());
        if topology.needs_coordinator() || topology.may_need_repair() {
            let plan = self.plan_from(Arc::clone(&topology), &status).await;
            let has_work = topology.needs_coordinator() || plan.steps_left() > 0;
            status.goal = has_work.then(|| progress(&topology, &plan, &status.nodes));
        }
        status.hints.extend(advice::empty_node(&status));
        status.hints.extend(self.goal_file_hints());
        status.hints.extend(goal_files::check(responses));
        status.hints.extend(clients::reported(responses.values().flatten()));
        status.hints.extend(self.passwords.lock().update(&topology, responses));
        status.hints.extend(credentials::open_ports(responses.values().flatten()));
        self.was_time_ahead
            .store(status.shards.iter().any(|shard| shard.time_ahead_ms > TIME_AHEAD_MAX_MS), Relaxed);
        self.health.update(&mut status);
        self.events.observe(
            &status,
            responses.values().flatten().map(|answer| (answer.id, answer.replicas_rebuilt)),
        );
        status
    }

    /// Who uses what, as the nodes report it now, and the routers a moment ago.
    pub async fn usage_by_team(&self) -> Usage {
        let mut responses = Vec::from_iter(self.poll(true).await.into_values().flatten());
        // The last report of a router counts.
        let own = self.as_router().map(|_| self.workload());
        responses.push(NodeStatus { router_workloads: Vec::from_iter(own), ..NodeStatus::default() });
        sharing::of_cluster(&self.cluster.topology(), &responses)
    }

    /// The routers that any node knows, by their ids.
    pub async fn known_routers(&self) -> BTreeMap<NodeId, Router> {
        let responses = self.poll_nodes().await.into_values().flatten();
        responses
            .flat_map(|response| response.routers)
            .map(|router| (NodeId::new(router.node), router))
            .collect()
    }

    /// At the last check.
    pub fn absences(&self) -> Absences {
        self.absences.lock().latest.clone()
    }

    /// The status of each node; `None` if it does not respond in time.
    pub async fn poll_nodes(&self) -> BTreeMap<NodeId, Option<NodeStatus>> {
        self.poll(false).await
    }

    async fn poll(&self, wants_workloads: bool) -> BTreeMap<NodeId, Option<NodeStatus>> {
        let router = self.as_router();
        let topology = self.cluster.topology();
        let request =
            StatusRequest { workload: router.is_some().then(|| self.workload()), router, wants_workloads };
        let ask = async |id: &NodeId| (*id, self.ask(*id, request.clone(), STATUS_TIMEOUT).await);
        join_all(topology.nodes().keys().map(ask)).await.into_iter().collect()
    }

    async fn ask(&self, id: NodeId, request: StatusRequest, timeout: Duration) -> Option<NodeStatus> {
        if id == self.cluster.id() {
            return Some(self.local(request.wants_workloads));
        }
        if self.cluster.raft.is_foreign(id) {
            return None;
        }
        let channel = self.cluster.raft.peers().control(id)?;
        let answer =
            tokio::time::timeout(timeout, PeerClient::new(channel).status(request)).await.ok()?.ok()?;
        // The address may belong to another node by now.
        Some(answer.into_inner()).filter(|answer| answer.id == id.get())
    }

    /// This node's description in status requests, if it is a router.
    fn as_router(&self) -> Option<Router> {
        let addresses = (self.config.role == Role::Router).then(|| self.config.advertised())?;
        Some(Router {
            node: self.cluster.id().get(),
            version: VERSION.to_owned(),
            rpc_address: addresses.rpc_address,
            resp_address: addresses.resp_address,
            http_address: addresses.http_address,
            has_password: Some(self.has_password()),
            password: self.password(),
            refusals: refusals::counts(&self.telemetry.refusals),
            hints: self.own_hints().into_iter().map(Into::into).collect(),
            findings: self.own_findings().into_iter().map(Into::into).collect(),
            open_to_all: self.config.is_open_to_all(),
            protocol_version: self.cluster.raft.protocol_version(),
        })
    }
}

/// The cluster's goal: what the goal file asks for, and the steps that are left.
impl HealthMonitor {
    /// What follows from `goal-file`, or why it cannot be read.
    pub fn adoption(&self) -> Option<Result<Adoption, String>> {
        let read = self.goal_file.lock().clone()?;
        let topology = self.cluster.topology();
        let colocation =
            self.workload().colocation.map(|_| "a command of the last day needed its keys in one shard");
        topology.cluster_id().map(|_| read.map(|file| topology.adopt(file.goal, file.is_forced, colocation)))
    }

    fn goal_file_hints(&self) -> Vec<Finding> {
        let reasons = self.adoption().map(|read| read.map_or_else(|reason| vec![reason], |it| it.refusals));
        let what = format!("the cluster does not follow {}", self.config.goal_file.display());
        reasons
            .into_iter()
            .flatten()
            .map(|reason| Finding::new(Kind::GoalFileRefused, &what, reason))
            .collect()
    }

    /// Plans the steps to a topology's goal, from what the nodes report now.
    pub async fn plan(&self, topology: Arc<Topology>) -> Plan {
        let status = assemble(&topology, &self.poll_nodes().await);
        self.plan_from(topology, &status).await
    }

    async fn plan_from(&self, topology: Arc<Topology>, status: &ClusterStatus) -> Plan {
        let mut statistics = statistics(status);
        self.leaderless.lock().update(&mut statistics, Instant::now());
        // A plan for a thousand shards takes too long for a thread that serves clients.
        offload(move || planner::plan(&topology, &statistics)).await.unwrap_or_default()
    }
}

// Nodes learn of routers from their health checks.
const _: () = assert!(HEALTH_CHECK_INTERVAL.as_millis() < rivermark_raft::ROUTERS_KNOWN_AFTER.as_millis());

impl ClusterHealth for HealthMonitor {
    /// See [`ConfiguredPasswords::conflict`].
    fn password_conflict(&self, is_open: bool) -> BoxFuture<'_, Option<String>> {
        Box::pin(async move {
            if self.has_password() {
                return None;
            }
            self.cluster_status().await;
            self.passwords.lock().conflict(&self.cluster.topology(), is_open)
        })
    }

    /// The shards whose time is ahead, each with the milliseconds. It polls the nodes only if the last check has found any.
    fn times_ahead(&self) -> BoxFuture<'_, BTreeMap<ShardId, u64>> {
        if !self.was_time_ahead.load(Relaxed) {
            return Box::pin(std::future::ready(BTreeMap::new()));
        }
        self.poll_times_ahead()
    }

    fn poll_times_ahead(&self) -> BoxFuture<'_, BTreeMap<ShardId, u64>> {
        Box::pin(async move {
            let shards = self.cluster_status().await.shards.into_iter();
            shards
                .map(|shard| (ShardId::new(shard.id), shard.time_ahead_ms))
                .filter(|(_, ms)| *ms > TIME_AHEAD_MAX_MS)
                .collect()
        })
    }

    /// `None` if the node does not respond in time.
    fn storage_of(&self, node: NodeId, timeout: Duration) -> BoxFuture<'_, Option<StorageStatus>> {
        Box::pin(async move {
            Some(self.ask(node, StatusRequest::default(), timeout).await?.storage.unwrap_or_default())
        })
    }

    fn usage_at(&self, node: NodeId, timeout: Duration) -> BoxFuture<'_, Vec<(ShardId, ShardUsage)>> {
        Box::pin(async move {
            let replicas =
                self.ask(node, StatusRequest::default(), timeout).await.unwrap_or_default().replicas;
            let usage =
                |it: wire::ReplicaStatus| Some((ShardId::new(it.shard), sharing::of_shard(&it.usage?)));
            replicas.into_iter().filter_map(usage).collect()
        })
    }

    fn summary(&self) -> Option<HealthSummary> {
        let (health, lasts, findings) = self.health.latest()?;
        Some(HealthSummary {
            name: health.name(),
            lasts,
            findings: findings.into_iter().map(|finding| finding.what).collect(),
        })
    }

    fn check_client_hints(&self) {
        self.client_hints.check();
    }
}
