//! Commands for a key that a move has reserved.

use std::time::Duration;

use proptest::prelude::*;
use rivermark_commands::command::{
    DeliveryPath, InboxMessage, MemoryCheck, MessageId, MigrationCommand, OutboxCommand, Reservation, Route,
    ShardPair, XAdd,
};
use rivermark_commands::{Command, Outcome, Rejection};
use rivermark_types::{ShardId, Slot};
use tokio::time::{Instant, sleep};

use super::leaders::{Cluster, add, key};
use super::session::{SHARD, clients, leader_script, run};
use crate::{EncodedCommands, Origin, ShardClients};

fn move_number(number: u64) -> MessageId {
    MessageId { shard_pair: ShardPair { from: ShardId::new(2), to: SHARD }, number }
}

async fn deliver(clients: &ShardClients, number: u64, message: InboxMessage) {
    let transfer =
        OutboxCommand::Deliver { message_id: move_number(number), message, via: DeliveryPath::OutboxRelay };
    clients.propose(SHARD, transfer.into()).await.expect("there is a leader");
}

fn reservation() -> InboxMessage {
    InboxMessage::Reserve(Reservation { key: key("target"), bytes: 0, memory: MemoryCheck::Skip })
}

fn add_to_target() -> Command {
    let Command::XAdd(add) = add(0) else { unreachable!("it is an XADD") };
    Command::XAdd(XAdd { key: key("target"), ..add })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(300))]

    /// A burst is an origin, which of its commands go to the reserved key, and whether a reservation begins or ends after it.
    #[test]
    fn each_origin_keeps_its_order_whatever_leaders_and_moves_do(
        script in leader_script(),
        bursts in prop::collection::vec((0usize..3, prop::collection::vec(prop::bool::weighted(0.2), 1..6), any::<bool>(), 0u64..4), 1..20),
    ) {
        run(async move {
            let cluster = Cluster::new(script);
            let (clients, origins) = (clients(&cluster, true), [(); 3].map(|()| Origin::default()));
            let (mut answers, mut sent, mut next, mut toggles) = (Vec::new(), [const { Vec::new() }; 3], 0, 0);
            for (origin, is_for_target, toggles_now, pause_ms) in bursts {
                let command = |is_for_target: &bool| {
                    next += 1;
                    sent[origin].extend((!is_for_target).then_some(next));
                    if *is_for_target { add_to_target() } else { add(next) }
                };
                let commands: Vec<_> = is_for_target.iter().map(command).collect();
                answers.push((commands.len(), clients.submit_from(&origins[origin], SHARD, commands.into())));
                if toggles_now {
                    deliver(&clients, toggles / 2, if toggles % 2 == 0 { reservation() } else { InboxMessage::Cancel }).await;
                    toggles += 1;
                }
                sleep(Duration::from_millis(pause_ms)).await;
            }
            deliver(&clients, toggles / 2, InboxMessage::Cancel).await;
            for (count, answer) in answers {
                let outcomes = answer.await.expect("there always is a leader in the end");
                assert_eq!(outcomes.len(), count);
                assert!(outcomes.iter().all(|outcome| matches!(outcome, Outcome::EntryId(_))), "{outcomes:?}");
            }
            cluster.settle();
            for own in sent {
                assert_eq!(cluster.values().into_iter().filter(|value| own.contains(value)).collect::<Vec<_>>(), own);
            }
            let counters = clients.counters();
            assert_eq!((counters.queued_commands.get(), counters.queued_bytes.get()), (0, 0));
        });
    }
}

#[test]
fn a_stream_that_never_arrives_blocks_only_origins_that_need_it() {
    run(async {
        let cluster = Cluster::new([]);
        let clients = clients(&cluster, true);
        let origin = Origin::default();
        let began = Instant::now();
        deliver(&clients, 0, reservation()).await;
        let first = clients.submit_from(&origin, SHARD, vec![add(1), add_to_target(), add(2)].into());
        let second = clients.submit_from(&origin, SHARD, vec![add(3)].into());
        clients.submit(SHARD, vec![add(4)]).await.expect("there is a leader");
        assert!(began.elapsed() < Duration::from_secs(1));
        let skipped = Outcome::Rejected(Rejection::Skipped);
        let outcomes = first.await.expect("there is a leader");
        assert_eq!(outcomes[1..], [Outcome::Rejected(Rejection::Reserved(move_number(0))), skipped]);
        assert!(matches!(outcomes[0], Outcome::EntryId(_)) && began.elapsed() >= clients.timeout());
        assert!(second.await.is_ok_and(|outcomes| outcomes[0].is_deferred()) && origin.has_failed());
        assert_eq!(cluster.values(), [1, 4]);
    });
}

#[test]
fn commands_of_an_earlier_slot_epoch_are_handed_back_and_parked_ones_keep_their_route() {
    run(async {
        let cluster = Cluster::new([]);
        let clients = clients(&cluster, true);
        let detach = MigrationCommand::Detach {
            id: 7,
            kept: vec![(Slot::of(b""), Slot::new(16383).expect("the last slot"))],
        };
        assert_eq!(clients.propose(SHARD, detach.into()).await, Ok(Outcome::Done));
        deliver(&clients, 0, reservation()).await;
        let mut outdated = clients.submit(SHARD, vec![add(1), add(2)]);
        let mut routed = EncodedCommands::routed(Route { slot_epoch: 7, receivers: Vec::new() });
        for command in &[add(3), add_to_target(), add(4)] {
            routed.try_push(command).expect("it is small");
        }
        let mut current = clients.submit(SHARD, routed);
        assert_eq!((&mut outdated).await, Ok(vec![Outcome::Rejected(Rejection::Resharded); 2]));
        assert_eq!(outdated.take_refused(), [add(1), add(2)]);
        deliver(&clients, 0, InboxMessage::Cancel).await;
        assert_eq!((&mut current).await.map(|outcomes| outcomes.len()), Ok(3));
        assert_eq!((current.take_refused(), cluster.values()), (Vec::new(), vec![3, 4]));
    });
}

#[test]
fn nothing_follows_a_command_of_its_origin_that_found_no_leader() {
    run(async {
        let cluster = Cluster::new([]);
        cluster.set_leader(None);
        let clients = clients(&cluster, true);
        let origin = Origin::default();
        let first = clients.submit_from(&origin, SHARD, vec![add(1)].into());
        sleep(Duration::from_secs(10)).await;
        let second = clients.submit_from(&origin, SHARD, vec![add(2)].into());
        let other = clients.submit(SHARD, vec![add(3)]);
        assert!(first.await.is_err());
        cluster.set_leader(Some(1));
        assert_eq!(second.await, Ok(vec![Outcome::Rejected(Rejection::Skipped)]));
        other.await.expect("a leader came");
        assert_eq!(cluster.values(), [3]);
    });
}
