//! A router learns late that the cluster has removed a shard.

use std::time::Duration;

use rivermark_commands::{Command, Outcome, Query, Rejection};
use tokio::time::{Instant, sleep};

use super::leaders::{Cluster, LeaderAction, add, key};
use super::session::{SHARD, clients, run};
use crate::Unavailable;

const RESHARDED: Outcome = Outcome::Rejected(Rejection::Resharded);

#[test]
fn commands_that_no_leader_took_are_handed_back_for_a_new_plan() {
    run(async {
        let cluster = Cluster::new([]);
        let clients = clients(&cluster, false);
        let began = Instant::now();
        cluster.set_leader(None);
        let mut submitted = Vec::new();
        // Each becomes a part, which is in flight when the session ends.
        for number in 0..3 {
            submitted.push((number, clients.submit(SHARD, vec![add(number)])));
            for _ in 0..4 {
                tokio::task::yield_now().await;
            }
        }
        assert_eq!(cluster.proposals(), 3);
        let housekeeping = clients.submit(SHARD, vec![Command::Version(1)]);
        cluster.remove_shard();
        clients.retain(|_| false);
        for (number, mut submitted) in submitted {
            assert_eq!((&mut submitted).await, Ok(vec![RESHARDED]));
            assert_eq!(submitted.take_refused(), [add(number)]);
        }
        assert!(matches!(housekeeping.await, Err(Unavailable::NoLeader { .. })));
        assert!(began.elapsed() < Duration::from_secs(1));
    });
}

#[test]
fn a_command_that_may_have_been_applied_is_not_planned_again() {
    for action in [LeaderAction::ApplyAndForget, LeaderAction::ApplyAndBreak, LeaderAction::KeepAndHang] {
        run(async {
            let cluster = Cluster::new([(action, 0)]);
            let clients = clients(&cluster, false);
            let submitted = clients.submit(SHARD, vec![add(0)]);
            while cluster.proposals() == 0 {
                tokio::task::yield_now().await;
            }
            cluster.remove_shard();
            clients.retain(|_| false);
            assert_eq!(submitted.await, Err(Unavailable::OutcomeUnknown), "{action:?}");
        });
    }
}

#[test]
fn queries_are_refused_without_waiting_for_a_leader() {
    run(async {
        let cluster = Cluster::new([]);
        let clients = clients(&cluster, false);
        let began = Instant::now();
        cluster.set_leader(None);
        let waiting = tokio::spawn(clients.query(SHARD, [Query::KeyType(key("s")), Query::SlotEpoch(7)]));
        sleep(Duration::from_millis(100)).await;
        cluster.remove_shard();
        assert_eq!(waiting.await.expect("no panic"), Ok(vec![RESHARDED]));
        let drained = clients.query(SHARD, [Query::Drained { epoch: 1 }]).await;
        assert!(matches!(drained, Err(Unavailable::NoLeader { .. })));
        assert!(began.elapsed() < Duration::from_secs(1));
    });
}
