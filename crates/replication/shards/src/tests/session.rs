use std::sync::Arc;
use std::time::Duration;

use proptest::prelude::*;
use rivermark_commands::command::{Step, Transaction};
use rivermark_commands::{Command, Outcome, Query, codec};
use rivermark_types::ShardId;
use rivermark_types::limits::{BATCH_COMMANDS_MAX, COMMAND_BYTES_MAX, SESSION_IDLE_MS_MAX};
use tokio::time::{Instant, sleep};

use super::leaders::{Cluster, LeaderAction, add, key};
use crate::blocking::waits::Wake;
use crate::endpoint::WaitCondition;
use crate::{ClientOptions, ShardClients, Unavailable};

pub(super) const SHARD: ShardId = ShardId::new(1);

pub(super) fn clients(cluster: &Arc<Cluster>, has_replica: bool) -> Arc<ShardClients> {
    ShardClients::new(cluster.directory(has_replica), 1 << 20, ClientOptions::new(15_000), Arc::default())
}

/// Runs with paused time, so that sleeps end immediately when nothing else can happen.
pub(super) fn run(test: impl Future<Output = ()>) {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build()
        .expect("a runtime");
    runtime.block_on(test);
}

pub(super) fn leader_script() -> impl Strategy<Value = Vec<(LeaderAction, u8)>> {
    let action = prop_oneof![
        6 => Just(LeaderAction::Apply),
        1 => Just(LeaderAction::RefuseNameless),
        1 => Just(LeaderAction::RefuseAndMove),
        1 => Just(LeaderAction::ApplyAndForget),
        1 => Just(LeaderAction::ApplyAndBreak),
        1 => Just(LeaderAction::KeepForLater),
        1 => Just(LeaderAction::KeepAndHang),
        1 => Just(LeaderAction::Unreachable),
        1 => Just(LeaderAction::Overloaded),
    ];
    prop::collection::vec((action, any::<u8>()), 0..60)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(400))]

    /// Whatever leaders do, each command is applied once and in the order of submission, and every caller gets its outcome.
    #[test]
    fn every_command_is_applied_once_and_in_order(
        script in leader_script(),
        bursts in prop::collection::vec((1u64..40, 0u64..6), 1..12),
        has_replica: bool,
    ) {
        run(async move {
            let cluster = Cluster::new(script);
            let clients = clients(&cluster, has_replica);
            let mut answers = Vec::new();
            let mut next = 0;
            for (commands, pause_ms) in bursts {
                let commands = next..next + commands;
                next = commands.end;
                answers.push((commands.clone(), clients.submit(SHARD, commands.map(add).collect::<Vec<_>>())));
                sleep(Duration::from_millis(pause_ms)).await;
            }
            let mut last_id = None;
            for (commands, answer) in answers {
                let outcomes = answer.await.expect("there always is a leader in the end");
                assert_eq!(outcomes.len() as u64, commands.end - commands.start);
                for outcome in outcomes {
                    let Outcome::EntryId(id) = outcome else { panic!("XADD answers an id") };
                    assert!(Some(id) > last_id, "in order");
                    last_id = Some(id);
                }
            }
            // Copies that arrive late change nothing.
            cluster.settle();
            assert_eq!(cluster.values(), (0..next).collect::<Vec<_>>());
            let counters = clients.counters();
            assert_eq!((counters.queued_commands.get(), counters.queued_bytes.get()), (0, 0));
        });
    }

    /// Errors are accurate even if there is no leader for longer than the timeout: refused commands were not applied,
    /// and answered ones were applied once and in order.
    #[test]
    fn errors_report_accurately_what_was_applied(
        script in leader_script(),
        bursts in prop::collection::vec((1u64..10, 0u64..9_000, 0u8..4), 1..12),
    ) {
        run(async move {
            let cluster = Cluster::new(script);
            let clients = clients(&cluster, false);
            let mut answers = Vec::new();
            let mut next = 0;
            for (commands, pause_ms, leader) in bursts {
                cluster.set_leader((leader > 0).then_some(u64::from(leader)));
                let commands = next..next + commands;
                next = commands.end;
                answers.push((commands.clone(), clients.submit(SHARD, commands.map(add).collect::<Vec<_>>())));
                sleep(Duration::from_millis(pause_ms)).await;
            }
            let mut surely = Vec::new();
            let mut perhaps = Vec::new();
            for (commands, answer) in answers {
                match answer.await {
                    Ok(_) => surely.extend(commands),
                    Err(Unavailable::OutcomeUnknown) => perhaps.extend(commands),
                    Err(Unavailable::NoLeader { .. } | Unavailable::NotUnderstood(_)) => {}
                    Err(Unavailable::CommandTooLarge) => panic!("they are small"),
                }
            }
            cluster.set_leader(Some(1));
            cluster.settle();
            let values = cluster.values();
            let mut once = values.clone();
            once.sort_unstable();
            once.dedup();
            assert_eq!(once.len(), values.len(), "nothing twice: {values:?}");
            assert!(values.iter().all(|value| surely.contains(value) || perhaps.contains(value)), "{values:?}");
            let answered: Vec<u64> = values.into_iter().filter(|value| surely.contains(value)).collect();
            assert_eq!(answered, surely, "all that was answered, in order");
        });
    }
}

fn no_leader() -> Unavailable {
    Unavailable::NoLeader { shard: SHARD, reason: "the script has none".to_owned() }
}

#[test]
fn a_command_that_no_leader_accepted_is_reported_as_not_applied() {
    run(async {
        let cluster = Cluster::new([]);
        cluster.set_leader(None);
        let clients = clients(&cluster, true);
        let began = Instant::now();
        assert_eq!(clients.submit(SHARD, vec![add(1)]).await, Err(no_leader()));
        let waited = began.elapsed();
        assert!(waited >= Duration::from_secs(15) && waited < Duration::from_secs(16), "{waited:?}");
        cluster.set_leader(Some(2));
        clients.submit(SHARD, vec![add(2)]).await.expect("a leader came");
        assert_eq!(cluster.values(), [2]);
    });
}

#[test]
fn a_command_in_doubt_is_reported_as_unknown_and_not_repeated() {
    run(async {
        let cluster = Cluster::new([(LeaderAction::KeepForLater, 0)]);
        let clients = clients(&cluster, true);
        let first = clients.submit(SHARD, vec![add(1)]);
        sleep(Duration::from_millis(10)).await;
        cluster.set_leader(None);
        let later = clients.submit(SHARD, vec![add(2)]);
        assert_eq!(first.await, Err(Unavailable::OutcomeUnknown));
        // The second command waits a little longer and finds a leader. It must not wait for the first.
        cluster.set_leader(Some(3));
        later.await.expect("a leader came");
        cluster.settle();
        assert_eq!(cluster.values(), [2, 1]);
    });
}

#[test]
fn a_silent_leader_is_replaced_by_the_one_that_other_replicas_report() {
    run(async {
        let cluster = Cluster::new([(LeaderAction::KeepAndHang, 0)]);
        let clients = clients(&cluster, false);
        let began = Instant::now();
        clients.submit(SHARD, vec![add(1)]).await.expect("another leads");
        assert!(began.elapsed() < Duration::from_millis(600), "{:?}", began.elapsed());
        cluster.settle();
        assert_eq!(cluster.values(), [1]);
    });
}

#[test]
fn a_local_replica_reports_the_new_leader_immediately() {
    run(async {
        let cluster = Cluster::new([(LeaderAction::KeepAndHang, 0)]);
        let clients = clients(&cluster, true);
        let began = Instant::now();
        clients.submit(SHARD, vec![add(1)]).await.expect("another leads");
        assert!(began.elapsed() < Duration::from_millis(20), "{:?}", began.elapsed());
    });
}

#[test]
fn an_idle_session_is_kept_alive() {
    run(async {
        let cluster = Cluster::new([]);
        let clients = clients(&cluster, true);
        clients.submit(SHARD, vec![add(1)]).await.expect("applied");
        for _ in 0..6 {
            let before = cluster.proposals();
            sleep(Duration::from_millis(SESSION_IDLE_MS_MAX / 5)).await;
            cluster.pass(Duration::from_millis(SESSION_IDLE_MS_MAX / 5));
            assert!(cluster.proposals() > before, "refreshed");
        }
        clients.submit(SHARD, vec![add(2)]).await.expect("applied");
        assert_eq!(clients.counters().sessions.get(), 1);
        assert_eq!(cluster.values(), [1, 2]);
    });
}

#[test]
fn an_expired_session_is_replaced_transparently() {
    run(async {
        let cluster = Cluster::new([]);
        let clients = clients(&cluster, true);
        clients.submit(SHARD, vec![add(1)]).await.expect("applied");
        cluster.pass(Duration::from_millis(SESSION_IDLE_MS_MAX * 2));
        let answers: Vec<_> = (2..20).map(|number| clients.submit(SHARD, vec![add(number)])).collect();
        for answer in answers {
            answer.await.expect("never sent before, so sent in the new session");
        }
        assert_eq!(clients.counters().sessions.get(), 2);
        assert_eq!(cluster.values(), (1..20).collect::<Vec<_>>());
    });
}

#[test]
fn an_expired_session_leaves_sent_commands_in_doubt() {
    run(async {
        let script =
            [(LeaderAction::Apply, 0), (LeaderAction::ApplyAndForget, 0), (LeaderAction::Overloaded, 0)];
        let cluster = Cluster::new(script);
        let clients = clients(&cluster, true);
        clients.submit(SHARD, vec![add(1)]).await.expect("applied");
        let doubtful = clients.submit(SHARD, vec![add(2)]);
        sleep(Duration::from_millis(30)).await;
        cluster.pass(Duration::from_millis(SESSION_IDLE_MS_MAX * 2));
        let fresh = clients.submit(SHARD, vec![add(3)]);
        assert_eq!(doubtful.await, Err(Unavailable::OutcomeUnknown));
        fresh.await.expect("never sent before");
        assert_eq!(cluster.values(), [1, 2, 3]);
    });
}

#[test]
fn a_part_that_the_leader_does_not_understand_is_not_resent() {
    run(async {
        let cluster = Cluster::new([(LeaderAction::Apply, 0), (LeaderAction::Malformed, 0)]);
        let clients = clients(&cluster, true);
        clients.submit(SHARD, vec![add(1)]).await.expect("applied");
        let refused = clients.submit(SHARD, vec![add(2)]).await;
        assert_eq!(refused, Err(Unavailable::NotUnderstood(SHARD)));
        clients.submit(SHARD, vec![add(3)]).await.expect("the shard takes what it understands");
        assert_eq!(cluster.values(), [1, 3]);
    });
}

#[test]
fn a_full_queue_applies_backpressure() {
    run(async {
        let cluster = Cluster::new([]);
        cluster.set_leader(None);
        let options = ClientOptions { queue_commands_max: 10, ..ClientOptions::new(15_000) };
        let clients = ShardClients::new(cluster.directory(true), 1, options, Arc::default());
        let mut answers = Vec::new();
        for number in 0..10 {
            clients.room(SHARD).await;
            answers.push(clients.submit(SHARD, vec![add(number)]));
        }
        let held = tokio::time::timeout(Duration::from_secs(1), clients.room(SHARD)).await;
        assert!(held.is_err(), "the queue is full");
        cluster.set_leader(Some(2));
        tokio::time::timeout(Duration::from_secs(1), clients.room(SHARD)).await.expect("room again");
        for answer in answers {
            answer.await.expect("applied");
        }
    });
}

#[test]
fn large_submissions_are_split_and_larger_commands_refused() {
    run(async {
        let cluster = Cluster::new([]);
        let clients = clients(&cluster, true);
        let outcomes =
            clients.submit(SHARD, (0..10_000).map(add).collect::<Vec<_>>()).await.expect("applied");
        assert_eq!(outcomes.len(), 10_000);
        assert_eq!(cluster.values(), (0..10_000).collect::<Vec<_>>());
        assert!(clients.counters().proposals.get() >= 3);
        assert_eq!(clients.submit(SHARD, Vec::new()).await, Ok(Vec::new()));

        let Command::XAdd(mut huge) = add(0) else { unreachable!() };
        huge.fields =
            rivermark_commands::Fields::from_pairs([(&b"n"[..], &vec![b'0'; COMMAND_BYTES_MAX][..])]);
        let refused = clients.submit(SHARD, vec![add(1), Command::XAdd(huge)]).await;
        assert_eq!(refused, Err(Unavailable::CommandTooLarge));
    });
}

/// A transaction of which the last step adds a value of this size.
fn transaction(bytes: usize) -> Command {
    let Command::XAdd(mut large) = add(0) else { unreachable!() };
    large.fields = rivermark_commands::Fields::from_pairs([(&b"n"[..], &vec![b'0'; bytes][..])]);
    let steps = vec![Step::Command(add(1)), Step::Command(Command::XAdd(large))];
    Command::Transaction(Transaction { watches: Vec::new(), steps })
}

#[test]
fn a_transaction_may_fill_a_log_entry() {
    run(async {
        let cluster = Cluster::new([]);
        let clients = clients(&cluster, true);
        let mut encoded = Vec::new();
        codec::encode_command(&transaction(COMMAND_BYTES_MAX / 2), &mut encoded);
        let most = COMMAND_BYTES_MAX - (encoded.len() - COMMAND_BYTES_MAX / 2);
        let applied = clients.submit(SHARD, vec![transaction(most)]).await.expect("it fits");
        assert!(matches!(&applied[..], [Outcome::Transaction(steps)] if steps.len() == 2));
        let refused = clients.submit(SHARD, vec![transaction(most + 1)]).await;
        assert_eq!(refused, Err(Unavailable::CommandTooLarge));
    });
}

#[test]
fn the_outcomes_of_a_long_transaction_are_released_promptly() {
    run(async {
        let cluster = Cluster::new([]);
        let clients = clients(&cluster, true);
        for (steps, proposals) in [(BATCH_COMMANDS_MAX, 1), (BATCH_COMMANDS_MAX + 1, 3)] {
            let steps = vec![Step::Query(Query::XLen(key("s"))); steps];
            let long = Command::Transaction(Transaction { watches: Vec::new(), steps });
            clients.submit(SHARD, vec![long]).await.expect("applied");
            sleep(Duration::from_secs(1)).await;
            assert_eq!(cluster.proposals(), proposals);
        }
    });
}

#[test]
fn submissions_are_batched_while_parts_are_in_flight() {
    run(async {
        let cluster = Cluster::new([]);
        let clients = clients(&cluster, true);
        let answers: Vec<_> = (0..1000).map(|number| clients.submit(SHARD, vec![add(number)])).collect();
        for answer in answers {
            assert_eq!(answer.await.expect("applied").len(), 1);
        }
        assert!(cluster.proposals() < 10, "{} parts", cluster.proposals());
        assert_eq!(cluster.values(), (0..1000).collect::<Vec<_>>());
    });
}

#[test]
fn queries_and_waits_follow_the_leader() {
    run(async {
        let cluster = Cluster::new([]);
        let clients = clients(&cluster, false);
        for leader in [1, 3, 2] {
            cluster.set_leader(Some(leader));
            let answer = clients.query(SHARD, vec![Query::XLen(key("s"))]).await;
            assert_eq!(answer, Ok(vec![Outcome::Integer(0)]));
            let condition = WaitCondition::Entries(vec![(key("s"), Default::default())]);
            let mut wait = clients.wait(vec![(SHARD, condition)], None);
            assert!(matches!(wait.woken().await, Wake::Woken(_)));
        }
        cluster.set_leader(None);
        let late = clients.query(SHARD, vec![Query::XLen(key("s"))]).await;
        assert_eq!(late, Err(no_leader()));
        let deadline = Instant::now() + Duration::from_secs(1);
        let condition = WaitCondition::Entries(Vec::new());
        let mut wait = clients.wait(vec![(SHARD, condition)], Some(deadline));
        assert_eq!(wait.woken().await, Wake::NoLeader);
        assert_eq!(Instant::now().duration_since(deadline).as_millis() / 10, 0);
        drop(wait);
        assert_eq!(clients.counters().waits.get(), 0);
    });
}

#[test]
fn a_wait_that_the_leader_does_not_understand_ends_at_once() {
    run(async {
        let cluster = Cluster::new([(LeaderAction::Malformed, 0)]);
        let clients = clients(&cluster, false);
        let started = Instant::now();
        for deadline in [None, Some(started + Duration::from_secs(60))] {
            let condition = WaitCondition::Entries(vec![(key("s"), Default::default())]);
            let mut wait = clients.wait(vec![(SHARD, condition)], deadline);
            assert_eq!(wait.woken().await, Wake::NotUnderstood(SHARD));
        }
        assert!(started.elapsed() < Duration::from_secs(1));
    });
}

#[test]
fn dropping_the_clients_answers_every_caller() {
    run(async {
        let cluster = Cluster::new([(LeaderAction::KeepAndHang, 0)]);
        cluster.set_leader(Some(1));
        let clients = clients(&cluster, false);
        let sent = clients.submit(SHARD, vec![add(1)]);
        sleep(Duration::from_millis(5)).await;
        drop(clients);
        assert_eq!(sent.await, Err(Unavailable::OutcomeUnknown));
    });
}
