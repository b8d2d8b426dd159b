//! Tests what this crate assumes of the engine, with our configuration and runtime. Each test names the code that relies on it.
//!
//! The engine is replica 1 of three. It begins as a follower of replica 2 in term 1, and time is paused.

mod mock;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{ClientWriteError, Fatal, ForwardReason, RaftError};
use openraft::raft::{AppendError, TransferLeaderRequest, VoteRequest};
use openraft::{ConfigError, EmptyNode, EntryPayload, RaftMetrics, ServerState};
use rivermark_types::{ReplicaId, ShardId};
use tokio::sync::oneshot::{self, error::TryRecvError};
use tokio::time::{Instant, sleep, timeout};

use self::mock::{Call, Mock, Peers, Snapshot};
use super::engine_config;
use crate::replica::propose::is_lease_expired;
use crate::timing::Timing;
use crate::type_config::{
    AppendRequest, AppendResult, Callback, ClientWriteResult, Entry, LeaderId, LogId, Membership, Payload,
    SnapshotMeta, TypeConfig, Vote,
};

const ELECTION_MIN: Duration = Duration::from_millis(300);
const ELECTION_MAX: Duration = Duration::from_millis(600);
/// Time advances only once every task waits, so after this sleep the engine has done all that it can do at once.
const MOMENT: Duration = Duration::from_millis(5);
/// Longer than any timer of the engine.
const LONG: Duration = Duration::from_secs(60);

fn id(number: u64) -> ReplicaId {
    number.into()
}

/// Returns the vote of replica 2 as the leader of a term.
fn leader_of(term: u64) -> Vote {
    Vote::new_committed(term, id(2))
}

fn log_id(term: u64, index: u64) -> LogId {
    LogId { leader_id: LeaderId { term, node_id: id(2) }, index }
}

fn blanks(term: u64, indexes: RangeInclusive<u64>) -> Vec<Entry> {
    indexes.map(|index| Entry { log_id: log_id(term, index), payload: EntryPayload::Blank }).collect()
}

struct Engine {
    raft: openraft::Raft<TypeConfig, Mock>,
    mock: Mock,
}

impl Engine {
    async fn start(mock: Mock) -> Result<Self, RaftError<TypeConfig, ConfigError>> {
        let timing = Timing {
            election_min_ms: ELECTION_MIN.as_millis() as u64,
            election_max_ms: ELECTION_MAX.as_millis() as u64,
            ..Timing::default()
        };
        let config = Arc::new(engine_config(ShardId::METADATA, &timing));
        let raft = openraft::Raft::new(id(1), config, mock.clone(), mock.clone(), mock.clone()).await?;
        Ok(Self { raft, mock })
    }

    /// Starts a replica that has just heard from its leader, and has committed the membership at index 0.
    async fn with_voters(voters: &[u64]) -> Self {
        let engine = Self::start(Mock::default()).await.expect("it starts");
        let voters: BTreeSet<_> = voters.iter().copied().map(id).collect();
        let nodes = BTreeMap::from([1, 2, 3].map(|number| (id(number), EmptyNode::new())));
        let payload =
            EntryPayload::Membership(Membership::new(vec![voters], nodes).expect("voters are nodes"));
        let request = AppendRequest {
            vote: leader_of(1),
            prev_log_id: None,
            entries: vec![Entry { log_id: log_id(1, 0), payload }],
            leader_commit: Some(log_id(1, 0)),
        };
        engine.send(request).await.expect("it follows");
        engine
    }

    async fn follower() -> Self {
        Self::with_voters(&[1, 2, 3]).await
    }

    /// Starts the leader of term 2.
    async fn leader(peers: Peers) -> Self {
        let engine = Self::follower().await;
        engine.set_peers(peers);
        engine.receive_transfer(leader_of(1), 1).await;
        assert_eq!(engine.metrics().state, ServerState::Leader);
        engine
    }

    /// Stops the engine, and starts another with an empty machine, as after a restart of the process.
    async fn restart(
        self,
        change: impl FnOnce(&mut mock::State),
    ) -> Result<Self, RaftError<TypeConfig, ConfigError>> {
        self.raft.shutdown().await.expect("it stops");
        self.mock.state().applied = SnapshotMeta::default();
        change(&mut self.mock.state());
        Self::start(self.mock).await
    }

    fn metrics(&self) -> RaftMetrics<TypeConfig> {
        self.raft.metrics().borrow_watched().clone()
    }

    fn set_peers(&self, peers: Peers) {
        self.mock.state().peers = peers;
    }

    fn applied(&self) -> Option<u64> {
        self.mock.state().applied.last_log_id.map(|id| id.index)
    }

    async fn has_stopped(&self) -> bool {
        self.raft.pre_vote(VoteRequest::new(leader_of(1), None)).await.is_err()
    }

    async fn send(&self, request: AppendRequest) -> AppendResult {
        let result = self.raft.append_entries(request).await.expect("the engine runs");
        sleep(MOMENT).await;
        result
    }

    /// Appends log entries of term 1, and commits up to an index.
    async fn append(&self, indexes: RangeInclusive<u64>, committed: u64) {
        let request = AppendRequest {
            vote: leader_of(1),
            prev_log_id: Some(log_id(1, indexes.start() - 1)),
            entries: blanks(1, indexes),
            leader_commit: Some(log_id(1, committed)),
        };
        self.send(request).await.expect("the entries follow its log");
    }

    async fn receive_transfer(&self, from: Vote, to: u64) {
        let request = TransferLeaderRequest::new(from, id(to), None);
        self.raft.handle_transfer_leader(request).await.expect("the engine runs").expect("it has this vote");
        sleep(MOMENT).await;
    }

    /// Asks for a vote for a candidate with the longest log, and returns whether it is granted.
    async fn grants(&self, vote: Vote, leadership_transfer_from: Option<Vote>) -> bool {
        let last_log_id = Some(log_id(vote.leader_id.term, 1 << 20));
        let request = VoteRequest { vote, last_log_id, leadership_transfer_from };
        let response = self.raft.vote(request).await.expect("the engine runs");
        sleep(MOMENT).await;
        response.vote_granted
    }

    async fn write(&self) -> oneshot::Receiver<ClientWriteResult> {
        let (sender, result) = oneshot::channel();
        let callback = Callback::new(move |result| drop(sender.send(result)));
        self.raft.write(Payload(Bytes::new())).responder(callback).await.expect("the engine runs");
        result
    }

    /// Writes, and returns the reason for the refusal.
    async fn refused_write(&self) -> ClientWriteError<TypeConfig> {
        let result = timeout(MOMENT, self.write().await).await.expect("an answer at once");
        result.expect("the callback is called").expect_err("it is refused")
    }

    async fn take_snapshot(&self) {
        self.raft.trigger().snapshot().await.expect("the engine runs");
        sleep(MOMENT).await;
    }

    async fn purge(&self, last: u64) {
        self.raft.trigger().purge_log(last).await.expect("the engine runs");
        sleep(MOMENT).await;
    }

    async fn receive_snapshot(&self, last: LogId) -> Result<(), Fatal<TypeConfig>> {
        let meta = SnapshotMeta { last_log_id: Some(last), ..self.mock.state().applied.clone() };
        let snapshot = Snapshot { meta, snapshot: () };
        self.raft.install_full_snapshot(leader_of(last.leader_id.term), snapshot).await.map(drop)
    }
}

/// For `election_monitor.rs`, where a stalled replica waits longer than this.
#[tokio::test(start_paused = true)]
async fn a_follower_campaigns_once_the_lease_and_an_election_timeout_have_passed() {
    let engine = Engine::follower().await;
    sleep(ELECTION_MAX + ELECTION_MIN - 2 * MOMENT).await;
    assert_eq!(engine.mock.count(Call::PreVote), 0);
    sleep(ELECTION_MAX - ELECTION_MIN + 2 * MOMENT).await;
    assert_ne!(engine.mock.count(Call::PreVote), 0);
}

/// For `engine_config`.
#[tokio::test(start_paused = true)]
async fn a_follower_that_reaches_nobody_keeps_its_term() {
    let engine = Engine::follower().await;
    sleep(LONG).await;
    assert_ne!(engine.mock.count(Call::PreVote), 0);
    assert_eq!(engine.metrics().current_term, 1);
}

/// For `Replica::suspend_elections`.
#[tokio::test(start_paused = true)]
async fn a_replica_does_not_campaign_while_elections_are_off_and_does_at_once_afterwards() {
    let engine = Engine::follower().await;
    engine.set_peers(Peers::Agree);
    engine.raft.runtime_config().elect(false);
    sleep(LONG).await;
    assert_eq!(engine.mock.count(Call::PreVote), 0);
    engine.raft.runtime_config().elect(true);
    sleep(MOMENT).await;
    assert_eq!(engine.metrics().state, ServerState::Leader);
}

/// For `Replica::suspend_elections`.
#[tokio::test(start_paused = true)]
async fn a_replica_votes_while_elections_are_off() {
    let engine = Engine::follower().await;
    engine.raft.runtime_config().elect(false);
    sleep(LONG).await;
    assert!(engine.grants(Vote::new(2, id(3)), None).await);
}

/// For `Timing::read_lease`.
#[tokio::test(start_paused = true)]
async fn a_follower_grants_no_vote_for_the_longest_election_timeout() {
    let engine = Engine::follower().await;
    sleep(ELECTION_MAX - 2 * MOMENT).await;
    assert!(!engine.grants(Vote::new(2, id(3)), None).await);
    sleep(MOMENT).await;
    assert!(engine.grants(Vote::new(2, id(3)), None).await);
}

/// For `fast_failover.rs`.
#[tokio::test(start_paused = true)]
async fn a_vote_for_a_transfer_from_the_leader_is_granted_despite_the_lease() {
    let engine = Engine::follower().await;
    assert!(!engine.grants(Vote::new(2, id(3)), Some(leader_of(0))).await);
    assert!(engine.grants(Vote::new(2, id(3)), Some(leader_of(1))).await);
}

/// For `fast_failover::campaign`.
#[tokio::test(start_paused = true)]
async fn a_transfer_starts_a_campaign_only_if_the_vote_is_unchanged_even_while_elections_are_off() {
    let engine = Engine::follower().await;
    engine.raft.runtime_config().elect(false);
    let outdated = TransferLeaderRequest::new(leader_of(0), id(1), None);
    assert!(engine.raft.handle_transfer_leader(outdated).await.expect("the engine runs").is_err());
    sleep(MOMENT).await;
    assert_eq!(engine.mock.state().calls, []);
    engine.receive_transfer(leader_of(1), 1).await;
    assert_eq!(engine.mock.state().calls, [Call::Vote { transfer_from: Some(leader_of(1)) }; 2]);
}

/// For `fast_failover::lead_as_learner`.
#[tokio::test(start_paused = true)]
async fn a_learner_campaigns_only_for_a_transfer() {
    let engine = Engine::with_voters(&[2, 3]).await;
    engine.set_peers(Peers::Agree);
    sleep(LONG).await;
    assert_eq!(engine.mock.state().calls, []);
    engine.receive_transfer(leader_of(1), 1).await;
    assert_eq!(engine.metrics().current_leader, Some(id(1)));
}

/// For `fast_failover::log_position`.
#[tokio::test(start_paused = true)]
async fn a_pre_vote_reports_the_vote_and_the_last_log_id_and_changes_nothing() {
    let engine = Engine::follower().await;
    engine.append(1..=3, 1).await;
    for (wait, is_granted) in [(Duration::ZERO, false), (ELECTION_MAX, true)] {
        sleep(wait).await;
        let request = VoteRequest::new(Vote::new(5, id(3)), Some(log_id(1, 3)));
        let response = engine.raft.pre_vote(request).await.expect("the engine runs");
        assert_eq!(response.vote_granted, is_granted);
        assert_eq!((response.vote, response.last_log_id), (leader_of(1), Some(log_id(1, 3))));
    }
    assert_eq!(engine.mock.state().vote, Some(leader_of(1)));
}

/// For `handle_transfer` in `rpc/service.rs`.
#[tokio::test(start_paused = true)]
async fn a_transfer_to_another_replica_makes_a_follower_campaign_early() {
    let engine = Engine::follower().await;
    engine.receive_transfer(leader_of(1), 3).await;
    sleep(ELECTION_MAX).await;
    assert_ne!(engine.mock.count(Call::PreVote), 0);
}

/// For `transfer::step_down`.
#[tokio::test(start_paused = true)]
async fn a_failed_transfer_blocks_writes_until_the_leader_may_campaign_again() {
    let engine = Engine::leader(Peers::Agree).await;
    engine.raft.runtime_config().elect(false);
    engine.raft.trigger().transfer_leader(id(3)).await.expect("the engine runs");
    sleep(LONG).await;
    let ClientWriteError::ForwardToLeader(refusal) = engine.refused_write().await else {
        panic!("the write is not forwarded")
    };
    assert_eq!(refusal.reason, ForwardReason::LeadershipTransfer);
    engine.raft.runtime_config().elect(true);
    sleep(MOMENT).await;
    assert_eq!(engine.metrics().vote, Vote::new_committed(3, id(1)));
}

/// For `transfer::step_down`.
#[tokio::test(start_paused = true)]
async fn a_vote_for_the_lowest_id_deposes_a_leader_and_yields_to_any_candidate() {
    let engine = Engine::leader(Peers::Agree).await;
    assert!(engine.grants(Vote::new(3, ReplicaId::default()), Some(engine.metrics().vote)).await);
    assert_eq!(engine.metrics().state, ServerState::Follower);
    assert!(engine.grants(Vote::new(3, id(2)), None).await);
}

/// For `without_lost_vote` in `network.rs`.
#[tokio::test(start_paused = true)]
async fn a_candidate_adopts_a_later_vote_and_ends_its_campaign_only_if_that_is_for_another() {
    for (voted_for, state) in [(1, ServerState::Candidate), (3, ServerState::Follower)] {
        let engine = Engine::follower().await;
        let later = Vote::new(9, id(voted_for));
        engine.set_peers(Peers::HaveVoted(later));
        engine.receive_transfer(leader_of(1), 1).await;
        assert_eq!((engine.metrics().vote, engine.metrics().state), (later, state));
    }
}

/// For `engine_config`.
#[tokio::test(start_paused = true)]
async fn a_restarted_leader_must_be_elected_again() {
    let engine = Engine::leader(Peers::Agree).await;
    let engine = engine.restart(|state| state.peers = Peers::Unreachable).await.expect("it starts");
    sleep(MOMENT).await;
    assert_ne!(engine.metrics().state, ServerState::Leader);
}

/// For `propose/run.rs`, which triggers the heartbeats of all shards together.
#[tokio::test(start_paused = true)]
async fn a_leader_sends_heartbeats_only_when_they_are_triggered() {
    let engine = Engine::leader(Peers::Agree).await;
    engine.mock.state().calls.clear();
    sleep(LONG).await;
    assert_eq!(engine.mock.count(Call::Append), 0);
    engine.raft.trigger().heartbeat().await.expect("the engine runs");
    sleep(MOMENT).await;
    assert_eq!(engine.mock.count(Call::Append), 2);
}

/// For `propose.rs`.
#[tokio::test(start_paused = true)]
async fn a_new_leader_refuses_writes_until_a_quorum_has_answered() {
    let engine = Engine::leader(Peers::OnlyVote).await;
    assert!(is_lease_expired(&engine.refused_write().await));
}

/// For `propose.rs`.
#[tokio::test(start_paused = true)]
async fn a_write_that_is_refused_for_a_lapsed_lease_is_not_logged_and_a_later_one_may_be() {
    let engine = Engine::leader(Peers::Agree).await;
    sleep(ELECTION_MAX).await;
    assert!(is_lease_expired(&engine.refused_write().await));
    engine.raft.trigger().heartbeat().await.expect("the engine runs");
    sleep(MOMENT).await;
    let written = engine.write().await.await.expect("the callback is called").expect("it is accepted");
    assert_eq!(written.log_id.index, 2, "it follows the leader's first log entry");
}

/// For `BatchCallback` in `propose/run.rs`.
#[tokio::test(start_paused = true)]
async fn an_engine_that_stops_drops_the_callbacks_of_its_writes() {
    let engine = Engine::leader(Peers::Agree).await;
    engine.set_peers(Peers::OnlyVote);
    let mut write = engine.write().await;
    sleep(MOMENT).await;
    assert_eq!(write.try_recv().err(), Some(TryRecvError::Empty));
    engine.raft.shutdown().await.expect("it stops");
    sleep(MOMENT).await;
    assert_eq!(write.try_recv().err(), Some(TryRecvError::Closed));
}

/// For `runtime.rs`, which skips only the shortest sleeps.
#[tokio::test(start_paused = true)]
async fn writes_wait_for_no_timer() {
    let engine = Engine::leader(Peers::Agree).await;
    let began = Instant::now();
    for _ in 0..10 {
        engine.write().await.await.expect("the callback is called").expect("it is accepted");
    }
    assert_eq!(began.elapsed(), Duration::ZERO);
}

/// For `commit_coalescer.rs`, and the reason for `confirm.rs`.
#[tokio::test(start_paused = true)]
async fn a_response_counts_for_all_earlier_requests() {
    let engine = Engine::leader(Peers::Agree).await;
    engine.set_peers(Peers::OnlyVote);
    let mut first = engine.write().await;
    sleep(MOMENT).await;
    assert_eq!(first.try_recv().err(), Some(TryRecvError::Empty));
    engine.set_peers(Peers::Agree);
    engine.write().await;
    sleep(MOMENT).await;
    assert!(first.try_recv().is_ok_and(|result| result.is_ok()));
}

/// For `PeerClient::stream_append`.
#[tokio::test(start_paused = true)]
async fn a_stream_that_cannot_be_opened_is_tried_again_after_a_pause() {
    let engine = Engine::leader(Peers::Agree).await;
    engine.set_peers(Peers::Unreachable);
    engine.mock.state().calls.clear();
    engine.write().await;
    sleep(Duration::from_secs(1)).await;
    let attempts = engine.mock.count(Call::OpenStream);
    assert!((4..=20).contains(&attempts), "{attempts} attempts for two peers");
}

/// For `PeerClient::stream_append`.
#[tokio::test(start_paused = true)]
async fn the_input_of_a_failed_stream_ends_and_does_not_hold_up_the_next_stream() {
    let engine = Engine::leader(Peers::KeepInput).await;
    engine.set_peers(Peers::Agree);
    sleep(ELECTION_MIN).await;
    assert_eq!(engine.applied(), Some(1));
    let mut input = engine.mock.state().kept_inputs.pop().expect("a stream has failed");
    assert!(timeout(MOMENT, input.next()).await.is_ok_and(|request| request.is_none()));
}

/// For `PeerClient::check_reversion`. This also shows that the engine's assertions are on.
#[cfg(debug_assertions)]
#[tokio::test(start_paused = true)]
async fn a_conflict_at_an_acknowledged_log_entry_fails_an_assertion() {
    let engine = Engine::leader(Peers::Agree).await;
    engine.set_peers(Peers::Conflict);
    engine.write().await;
    sleep(MOMENT).await;
    assert!(engine.has_stopped().await);
}

/// For `compare_logs` in `divergence.rs`.
#[tokio::test(start_paused = true)]
async fn a_deposed_leader_is_told_about_its_successor() {
    let engine = Engine::follower().await;
    let request =
        AppendRequest { vote: leader_of(0), prev_log_id: None, entries: Vec::new(), leader_commit: None };
    assert_eq!(engine.send(request).await, Err(AppendError::HigherVote(leader_of(1))));
}

/// For `compare_logs` in `divergence.rs`.
#[tokio::test(start_paused = true)]
async fn a_log_entry_is_replaced_only_by_one_with_another_id() {
    for (term, is_replaced) in [(1, false), (2, true)] {
        let engine = Engine::follower().await;
        engine.append(1..=1, 0).await;
        let entry = Entry { log_id: log_id(term, 1), payload: EntryPayload::Normal(Payload(Bytes::new())) };
        let entries = vec![entry.clone()];
        let request = AppendRequest {
            vote: leader_of(2),
            prev_log_id: Some(log_id(1, 0)),
            entries,
            leader_commit: None,
        };
        engine.send(request).await.expect("it is accepted");
        assert_eq!(engine.mock.state().log[&1] == entry, is_replaced);
    }
}

/// For `compare_logs` in `divergence.rs`, which must find that a leader lacks committed entries.
#[tokio::test(start_paused = true)]
async fn committed_log_entries_are_not_compared_with_those_of_a_leader() {
    let engine = Engine::follower().await;
    for (leader, term) in [(2, 2), (3, 1)] {
        let request = AppendRequest {
            vote: leader_of(leader),
            prev_log_id: Some(log_id(1, 0)),
            entries: blanks(term, 1..=1),
            leader_commit: Some(log_id(term, 1)),
        };
        engine.send(request).await.expect("it is accepted");
    }
    assert_eq!(engine.mock.state().log[&1].log_id, log_id(2, 1));
}

/// For `engine_config`. By default the engine queues 1,024 commits for its machine.
#[tokio::test(start_paused = true)]
async fn a_follower_whose_machine_hangs_stores_log_entries_and_votes() {
    let engine = Engine::follower().await;
    let _hung = engine.mock.disk.lock().await;
    for index in 1..=1100 {
        timeout(LONG, engine.append(index..=index, index)).await.expect("it stores the log entry");
    }
    assert!(engine.grants(Vote::new(2, id(3)), Some(leader_of(1))).await);
    assert_eq!(engine.applied(), Some(0));
}

/// For `Replica::stop`.
#[tokio::test(start_paused = true)]
async fn a_shutdown_does_not_wait_for_the_machine() {
    let engine = Engine::follower().await;
    let hung = engine.mock.disk.lock().await;
    engine.append(1..=1, 1).await;
    timeout(LONG, engine.raft.shutdown()).await.expect("it does not wait").expect("it stops");
    drop(hung);
    sleep(MOMENT).await;
    assert_eq!(engine.applied(), Some(1));
}

/// For `LogStorage::without_replay`.
#[tokio::test(start_paused = true)]
async fn a_start_applies_the_log_only_as_far_as_the_stored_commit_index() {
    let engine = Engine::follower().await;
    engine.append(1..=3, 2).await;
    let engine = engine.restart(|_| {}).await.expect("it starts");
    assert_eq!(engine.applied(), Some(2));
    let engine = engine.restart(|state| state.committed = None).await.expect("it starts");
    sleep(MOMENT).await;
    assert_eq!(engine.applied(), None);
    engine.append(4..=4, 3).await;
    assert_eq!(engine.applied(), Some(3));
}

/// For `check_history` in `data.rs`.
#[tokio::test(start_paused = true)]
async fn a_start_fails_if_no_snapshot_covers_the_purged_log() {
    let engine = Engine::follower().await;
    engine.append(1..=3, 3).await;
    engine.take_snapshot().await;
    engine.purge(3).await;
    let engine = engine.restart(|_| {}).await.expect("it starts with its snapshot");
    assert!(engine.restart(|state| state.snapshot = None).await.is_err());
}

/// For `snapshot/scheduler.rs`. By default the engine takes a snapshot after 5,000 log entries, and keeps 1,000.
#[tokio::test(start_paused = true)]
async fn snapshots_and_purges_happen_only_when_they_are_triggered() {
    let engine = Engine::follower().await;
    engine.append(1..=6000, 6000).await;
    assert_eq!(engine.mock.count(Call::BuildSnapshot), 0);
    engine.take_snapshot().await;
    assert_eq!((engine.metrics().snapshot, engine.metrics().purged), (Some(log_id(1, 6000)), None));
    engine.purge(10).await;
    assert_eq!(engine.mock.state().purged, Some(log_id(1, 10)));
}

/// For `Replica::save`, `snapshot/scheduler.rs` and `scrub.rs`.
#[tokio::test(start_paused = true)]
async fn a_request_for_a_snapshot_is_ignored_while_one_is_built() {
    let engine = Engine::follower().await;
    let hung = engine.mock.disk.lock().await;
    engine.take_snapshot().await;
    engine.take_snapshot().await;
    drop(hung);
    sleep(MOMENT).await;
    assert_eq!(engine.mock.count(Call::BuildSnapshot), 1);
}

/// For `snapshot/building.rs`.
#[tokio::test(start_paused = true)]
async fn a_snapshot_without_a_log_id_changes_nothing() {
    let engine = Engine::follower().await;
    engine.take_snapshot().await;
    engine.append(1..=3, 3).await;
    engine.mock.state().builds_empty_snapshots = true;
    engine.take_snapshot().await;
    assert_eq!(engine.metrics().snapshot, Some(log_id(1, 0)));
    engine.mock.state().builds_empty_snapshots = false;
    engine.take_snapshot().await;
    assert_eq!(engine.metrics().snapshot, Some(log_id(1, 3)));
}

/// For `snapshot.rs`, which gives a received snapshot its name when it is installed.
#[tokio::test(start_paused = true)]
async fn the_log_is_truncated_before_a_snapshot_that_contradicts_it_is_installed() {
    let engine = Engine::follower().await;
    engine.append(1..=3, 1).await;
    engine.receive_snapshot(log_id(2, 2)).await.expect("it is installed");
    assert_eq!(engine.mock.state().calls, [Call::Truncate, Call::InstallSnapshot]);
}

/// For `apply.rs`, which reads committed log entries only when it comes to apply them.
#[tokio::test(start_paused = true)]
async fn a_snapshot_purges_no_committed_entry_that_waits_to_be_applied() {
    let engine = Engine::follower().await;
    let hung = engine.mock.disk.lock().await;
    engine.append(1..=3, 3).await;
    timeout(LONG, engine.receive_snapshot(log_id(2, 9))).await.expect_err("it waits for the machine");
    assert!(engine.mock.state().log.keys().copied().eq(0..=3));
    drop(hung);
    sleep(MOMENT).await;
    assert_eq!((engine.applied(), engine.mock.state().log.len()), (Some(9), 0));
}

/// For `contradiction` in `snapshot/receiving.rs`.
#[tokio::test(start_paused = true)]
async fn a_snapshot_that_contradicts_committed_entries_stops_the_engine() {
    let engine = Engine::follower().await;
    engine.append(1..=3, 3).await;
    assert!(engine.receive_snapshot(log_id(2, 3)).await.is_err());
    assert!(engine.has_stopped().await);
}
