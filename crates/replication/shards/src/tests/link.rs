use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::{FutureExt, StreamExt, TryFutureExt};
use parking_lot::Mutex;
use rivermark_commands::batch::{Part, PartOutcome};
use rivermark_commands::codec::Reader;
use rivermark_commands::fields::EntriesBuilder;
use rivermark_commands::{Outcome, PartBuilder, Query};
use rivermark_mux::{self as mux, Connection, Silence};
use rivermark_raft::FollowerVote;
use rivermark_types::{EntryId, NodeId, ReplicaId, SessionId, ShardId, Term};
use rivermark_wire::peer as wire;
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Runtime;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_stream::wrappers::TcpListenerStream;

use super::leaders::{add, key};
use crate::counters::Counters;
use crate::endpoint::{
    LeaderEndpoint, ProposeAnswer, QueryAnswer, Refusal, Registration, TaggedWaitEvent, WaitCondition,
    WaitControl, WaitEvent, WaitGuard, WaiterId, Wakeup,
};
use crate::link::peer::{PeerOptions, PeerService};
use crate::link::{LinkOptions, Links};

const SHARD: ShardId = ShardId::new(3);
const CLUSTER: u128 = 77;

fn vote() -> FollowerVote {
    let replica = |node, number| ReplicaId::new(NodeId::new(node), number);
    FollowerVote { replica: replica(2, 7), term: Term::new(5), leader: replica(1, 3) }
}

/// Answers each part with its sequence numbers, unless it is told to hold answers back. It records everything.
#[derive(Default)]
struct Host {
    seen: Mutex<Vec<String>>,
    waits: Mutex<Vec<(u64, mpsc::UnboundedSender<TaggedWaitEvent>)>>,
}

struct Control(Arc<Host>);

impl WaitControl for Control {
    fn rearm(&self, waiter: WaiterId) {
        self.0.note(format!("rearm {}", waiter.0));
    }

    fn cancel(&self, waiter: WaiterId) {
        self.0.note(format!("cancel {}", waiter.0));
    }
}

impl Host {
    fn note(&self, what: String) {
        self.seen.lock().push(what);
    }

    async fn saw(&self, what: &str) {
        let saw = async {
            while !self.seen.lock().iter().any(|seen| seen == what) {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        };
        timeout(Duration::from_secs(60), saw).await.unwrap_or_else(|_| panic!("{what} in {:?}", self.seen));
    }
}

struct ScriptedEndpoint(Arc<Host>);

impl LeaderEndpoint for ScriptedEndpoint {
    fn propose(&self, shard: ShardId, part: Bytes, _: u32) -> BoxFuture<'static, ProposeAnswer> {
        let part = Part::decode(&mut Reader::new(&part)).expect("checked by the service");
        self.0.note(format!("propose {shard} {}", part.first_sequence));
        let answer = match part.session.get() {
            1 => Ok(PartOutcome::Applied(vec![Outcome::Integer(part.first_sequence as i64)])),
            2 => Err(Refusal::NotLeader { leader: Some(NodeId::new(9)) }),
            3 => return std::future::pending().boxed(),
            _ => Ok(PartOutcome::Gap { expected: 5 }),
        };
        std::future::ready(answer).boxed()
    }

    fn query(
        &self,
        _: ShardId,
        queries: Arc<[Query]>,
        vote: Option<FollowerVote>,
        _: Arc<AtomicU64>,
    ) -> BoxFuture<'static, QueryAnswer> {
        self.0.note(format!("query {vote:?}"));
        let mut large = EntriesBuilder::default();
        for seq in 1..=100 {
            large.begin(EntryId::new(1, seq), 1);
            large.pair(b"f", &vec![7; 1 << 20]);
        }
        let large = Outcome::Entries(large.finish());
        std::future::ready(Ok(queries.iter().map(|_| large.clone()).collect())).boxed()
    }

    fn vote(&self, shard: ShardId) -> BoxFuture<'static, Option<FollowerVote>> {
        std::future::ready((shard == SHARD).then(vote)).boxed()
    }

    fn park(
        &self,
        _: ShardId,
        condition: WaitCondition,
        tag: u64,
        events: mpsc::UnboundedSender<TaggedWaitEvent>,
    ) -> WaitGuard {
        self.0.note(format!("park {condition:?}"));
        let mut waits = self.0.waits.lock();
        waits.push((tag, events));
        WaitGuard::new(Arc::new(Control(Arc::clone(&self.0))), WaiterId(waits.len() as u64))
    }

    fn find_leader(&self, _: ShardId) -> BoxFuture<'static, Option<NodeId>> {
        std::future::ready(Some(NodeId::new(4))).boxed()
    }
}

struct Peers {
    host: Arc<Host>,
    links: Links,
    counters: Arc<Counters>,
    server: Option<Runtime>,
}

impl Drop for Peers {
    fn drop(&mut self) {
        self.server.take().into_iter().for_each(Runtime::shutdown_background);
    }
}

async fn peers(to_node: u64, cluster_id: u128) -> Peers {
    let host = Arc::new(Host::default());
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("bound");
    let service = PeerService::new(
        Arc::new(ScriptedEndpoint(Arc::clone(&host))),
        PeerOptions {
            node: NodeId::new(2),
            cluster_id: Box::new(|| Some(CLUSTER)),
            status: Box::new(|_| wire::NodeStatus::default()),
        },
    );
    // The server has a runtime of its own. When that ends, its connections end too, as if a process had died.
    let server = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
    let server = server.expect("a runtime");
    let listener = listener.into_std().expect("a socket");
    server.spawn(async move {
        let listener = TcpListener::from_std(listener).expect("a socket");
        let incoming = TcpListenerStream::new(listener);
        let mux = mux::Server::new(service.add_to(mux::Routes::default()), Silence::Closes);
        let incoming = incoming.map(|accepted| Box::new(accepted.expect("accepted")) as Connection);
        mux.intercept(incoming.map(|it| (it, None))).for_each(async |_| panic!("no link uses gRPC")).await;
    });
    let dial = move || TcpStream::connect(address).map_ok(|stream| Box::new(stream) as Connection);
    let mux = Arc::new(mux::Client::new(dial, Duration::from_secs(5), Silence::Closes));
    let counters = Arc::new(Counters::default());
    let options = LinkOptions {
        node: NodeId::new(1),
        cluster_id: Box::new(move || Some(cluster_id)),
        connections: Box::new(move |node| (node.get() == to_node).then(|| Arc::clone(&mux))),
    };
    Peers { host, links: Links::new(options, Arc::clone(&counters)), counters, server: Some(server) }
}

fn part(session: u64, sequence: u64) -> Bytes {
    let mut part = PartBuilder::new(SessionId::new(session), sequence, 1);
    part.push(&add(sequence));
    let mut encoded = Vec::new();
    part.finish().encode(&mut encoded);
    encoded.into()
}

#[tokio::test]
async fn proposals_arrive_in_order_and_are_answered() {
    check_proposals(&peers(2, CLUSTER).await).await;
}

async fn check_proposals(peers: &Peers) {
    let link = peers.links.to(NodeId::new(2));
    let answers: Vec<_> = (1..=2000).map(|sequence| link.propose(SHARD, part(1, sequence), 1)).collect();
    for (sequence, answer) in (1..).zip(answers) {
        assert_eq!(answer.await, Ok(PartOutcome::Applied(vec![Outcome::Integer(sequence)])));
    }
    let expected: Vec<String> = (1..=2000).map(|sequence| format!("propose 3 {sequence}")).collect();
    assert_eq!(*peers.host.seen.lock(), expected);
    let refused = link.propose(SHARD, part(2, 1), 1).await;
    assert_eq!(refused, Err(Refusal::NotLeader { leader: Some(NodeId::new(9)) }));
    assert_eq!(link.propose(SHARD, part(4, 9), 1).await, Ok(PartOutcome::Gap { expected: 5 }));
    assert_eq!(link.find_leader(SHARD).await, Some(NodeId::new(4)));
    assert_eq!(peers.counters.link_connects.get(), 1);
}

#[tokio::test]
async fn an_undecodable_part_is_rejected() {
    let peers = peers(2, CLUSTER).await;
    let link = peers.links.to(NodeId::new(2));
    let whole = part(1, 1);
    for bytes in [whole.slice(..whole.len() - 1), Bytes::from_static(b"\xff\xff"), Bytes::new()] {
        let refused = link.propose(SHARD, bytes, 1).await.expect_err("malformed");
        assert!(!refused.is_in_doubt());
    }
    assert!(link.propose(SHARD, whole, 2).await.is_err(), "the count is wrong");
    assert_eq!(peers.host.seen.lock().len(), 0);
}

#[tokio::test]
async fn answers_larger_than_a_message_come_in_pieces() {
    let peers = peers(2, CLUSTER).await;
    let link = peers.links.to(NodeId::new(2));
    let queries: Arc<[Query]> = vec![Query::XLen(key("s"))].into();
    let outcomes = link.query(SHARD, queries, None, Arc::default()).await.expect("answered");
    let [Outcome::Entries(entries)] = &outcomes[..] else { panic!("{} outcomes", outcomes.len()) };
    assert_eq!(entries.len(), 100);
    assert!(entries.packed().len() > 100 << 20);
}

#[tokio::test]
async fn waits_are_woken_rearmed_moved_and_cancelled() {
    let peers = peers(2, CLUSTER).await;
    let link = peers.links.to(NodeId::new(2));
    let condition = || WaitCondition::Entries(vec![(key("s"), EntryId::new(5, 6))]);
    let park = || Registration::new(&*link, SHARD, condition());
    let mut first = park();
    let second = park();
    peers.host.saw(&format!("park {:?}", condition())).await;
    while peers.host.waits.lock().len() < 2 {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    let waits = std::mem::take(&mut *peers.host.waits.lock());
    let wakeup = Wakeup { reply_bytes: 7, had_to_wait: true, pop_key: Some(2) };
    waits[0].1.send((waits[0].0, WaitEvent::Woken(wakeup))).expect("listened to");
    assert_eq!(first.event().await, WaitEvent::Woken(wakeup));
    first.rearm();
    peers.host.saw("rearm 1").await;
    drop(second);
    peers.host.saw("cancel 2").await;
    let moved = WaitEvent::Moved { leader: Some(NodeId::new(8)) };
    waits[0].1.send((waits[0].0, moved)).expect("listened to");
    assert_eq!(first.event().await, moved);
    let mut third = park();
    while peers.host.waits.lock().is_empty() {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    let (tag, events) = peers.host.waits.lock().remove(0);
    events.send((tag, WaitEvent::NotUnderstood)).expect("listened to");
    assert_eq!(third.event().await, WaitEvent::NotUnderstood);
}

#[tokio::test]
async fn requests_in_flight_when_the_link_breaks_are_in_doubt() {
    let mut peers = peers(2, CLUSTER).await;
    let link = peers.links.to(NodeId::new(2));
    let sent = link.propose(SHARD, part(3, 1), 1);
    let mut wait = Registration::new(&*link, SHARD, WaitCondition::Entries(Vec::new()));
    peers.host.saw("propose 3 1").await;
    peers.host.saw("park Entries([])").await;
    // The process dies, so its sockets close.
    peers.server.take().expect("running").shutdown_background();
    assert_eq!(timeout(Duration::from_secs(60), sent).await.expect("answered"), Err(Refusal::LinkBroken));
    assert_eq!(wait.event().await, WaitEvent::Unreachable);
    // The other end no longer keeps the place of the reader.
    peers.host.saw("cancel 1").await;
    let refused = link.propose(SHARD, part(3, 2), 1).await.expect_err("nobody is there");
    assert_eq!(refused, Refusal::Unreachable);
}

#[tokio::test]
async fn links_to_the_wrong_node_or_cluster_carry_nothing() {
    for (to_node, cluster) in [(5, CLUSTER), (2, CLUSTER + 1), (6, CLUSTER)] {
        let peers = peers(if to_node == 6 { 2 } else { to_node }, cluster).await;
        let link = peers.links.to(NodeId::new(to_node));
        assert!(link.propose(SHARD, part(1, 1), 1).await.is_err(), "node {to_node}, cluster {cluster}");
        assert_eq!(link.find_leader(SHARD).await, None);
        assert_eq!(peers.host.seen.lock().len(), 0);
    }
}

#[tokio::test]
async fn votes_travel_with_queries_and_on_request() {
    let peers = peers(2, CLUSTER).await;
    let link = peers.links.to(NodeId::new(2));
    assert_eq!((link.vote(SHARD).await, link.vote(ShardId::new(9)).await), (Some(vote()), None));
    assert_eq!(link.query(SHARD, [].into(), Some(vote()), Arc::default()).await, Ok(Vec::new()));
    peers.host.saw(&format!("query {:?}", Some(vote()))).await;
    assert_eq!(peers.links.to(NodeId::new(3)).vote(SHARD).await, None);
}
