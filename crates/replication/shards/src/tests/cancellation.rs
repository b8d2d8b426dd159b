//! Commands that consume, for clients that leave.

use std::time::Duration;

use proptest::prelude::*;
use rivermark_commands::command::{ListWrite, Step, Transaction, ValueCommand, ValueWrite};
use rivermark_commands::value::End;
use rivermark_commands::{Command, Outcome, Rejection};
use tokio::time::{Instant, sleep};

use super::leaders::{Cluster, LeaderAction, add, key};
use super::session::{SHARD, clients, leader_script, run};
use crate::{Cancellation, Origin, ShardClients, SubmitFuture};

const SKIPPED: Outcome = Outcome::Rejected(Rejection::Skipped);

/// A pop that also adds a number to the stream, so that the test sees whether it was applied.
fn pop(number: u64) -> Command {
    let write = ValueWrite::List(ListWrite::Pop(End::Front, None));
    let pop = Command::Value(ValueCommand { key: key("list"), write }.into());
    Command::Transaction(Transaction {
        watches: Vec::new(),
        steps: vec![Step::Command(pop), Step::Command(add(number))],
    })
}

/// Submits each pipeline for one new client.
async fn submit(clients: &ShardClients, pipelines: Vec<Vec<Command>>) -> (Cancellation, Vec<SubmitFuture>) {
    let cancellation = Cancellation::default();
    let origin = Origin::default();
    let submit = |commands: Vec<Command>| clients.submit_from(&origin, SHARD, commands.into());
    let answers = cancellation.scope(async { pipelines.into_iter().map(submit).collect() }).await;
    (cancellation, answers)
}

#[test]
fn a_cancelled_pop_is_withdrawn_with_what_follows_it_and_nothing_else() {
    run(async {
        let cluster = Cluster::new([]);
        cluster.set_leader(None);
        let clients = clients(&cluster, true);
        let (leaving, mut answers) = submit(&clients, vec![vec![add(1), pop(2), add(3)], vec![add(4)]]).await;
        let (staying, mut other) = submit(&clients, vec![vec![pop(5)]]).await;
        sleep(Duration::from_secs(1)).await;
        leaving.cancel_at(Instant::now());
        cluster.set_leader(Some(2));
        let outcomes = answers.remove(0).await.expect("a leader came");
        assert!(matches!(outcomes[..], [Outcome::EntryId(_), SKIPPED, SKIPPED]), "{outcomes:?}");
        assert_eq!(answers.remove(0).await, Ok(vec![SKIPPED]));
        other.remove(0).await.expect("a leader came");
        assert_eq!(cluster.values(), [1, 5]);
        assert!(leaving.has_withdrawn() && !staying.has_withdrawn());
    });
}

#[test]
fn a_pop_that_a_leader_may_have_is_not_withdrawn() {
    run(async {
        let cluster = Cluster::new([(LeaderAction::KeepForLater, 0)]);
        let clients = clients(&cluster, true);
        let (leaving, mut answers) = submit(&clients, vec![vec![pop(1)]]).await;
        sleep(Duration::from_millis(1)).await;
        leaving.cancel_at(Instant::now());
        assert_ne!(answers.remove(0).await, Ok(vec![SKIPPED]));
        cluster.settle();
        assert_eq!(cluster.values(), [1]);
    });
}

#[test]
fn a_pop_is_not_what_finds_out_whether_a_node_leads() {
    run(async {
        let cluster = Cluster::new([(LeaderAction::RefuseNameless, 0), (LeaderAction::KeepAndHang, 0)]);
        let clients = clients(&cluster, false);
        let (leaving, mut answers) = submit(&clients, vec![vec![pop(1)]]).await;
        sleep(Duration::from_millis(300)).await;
        leaving.cancel_at(Instant::now());
        assert_eq!(answers.remove(0).await, Ok(vec![SKIPPED]));
        cluster.settle();
        assert_eq!(cluster.values(), [0; 0]);
    });
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(600))]

    /// Whatever leaders do, what is answered as skipped is never applied, and all else is applied once and in order.
    #[test]
    fn withdrawn_commands_are_never_applied_and_the_others_once(
        script in leader_script(),
        arrivals in prop::collection::vec((0u64..6, prop::option::of(0u64..40)), 1..20),
        has_replica: bool,
    ) {
        run(async move {
            let cluster = Cluster::new(script);
            let clients = clients(&cluster, has_replica);
            let mut answers = Vec::new();
            for (first, (pause_ms, leaves_after_ms)) in (0..).step_by(3).zip(arrivals) {
                let (cancellation, mut answer) = submit(&clients, vec![vec![add(first), pop(first + 1), add(first + 2)]]).await;
                if let Some(ms) = leaves_after_ms {
                    cancellation.cancel_at(Instant::now() + Duration::from_millis(ms));
                }
                answers.push((first, leaves_after_ms.is_some(), answer.remove(0)));
                sleep(Duration::from_millis(pause_ms)).await;
            }
            let mut expected = Vec::new();
            for (first, has_left, answer) in answers {
                let outcomes = answer.await.expect("the script ends");
                let applied = outcomes.iter().take_while(|outcome| **outcome != SKIPPED).count();
                assert!(applied == 3 || has_left && outcomes[1..] == [SKIPPED, SKIPPED] && applied == 1, "{outcomes:?}");
                expected.extend((first..).take(applied));
            }
            cluster.settle();
            assert_eq!(cluster.values(), expected);
        });
    }
}
