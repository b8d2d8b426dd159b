//! Commands behind a trim that the shard has stopped.

use std::sync::Arc;
use std::time::Duration;

use proptest::prelude::*;
use rivermark_commands::command::{References, Trim, TrimKeep, TrimPrecision, XTrim};
use rivermark_commands::outcome::PartialTrim;
use rivermark_commands::{Command, Outcome, Rejection};
use rivermark_types::limits::LIGHT_STEPS_MAX;
use rivermark_types::versions;
use tokio::time::sleep;

use super::leaders::{Cluster, add, key};
use super::session::{SHARD, clients, leader_script, run};
use crate::{Origin, ShardClients, Unavailable};

const TRIM_TIME: Duration = Duration::from_secs(60);
const TRIMMED: Outcome = Outcome::Integer(-1);

fn trim() -> Command {
    let trim =
        Trim { keep: TrimKeep::MaxLength(0), precision: TrimPrecision::Exact, references: References::Drop };
    Command::XTrim(XTrim { key: key("s"), trim })
}

/// The stream is too long for one trim. The rest of that takes [`TRIM_TIME`], removes nothing, and ends with `outcome`.
async fn with_long_stream(cluster: &Arc<Cluster>, outcome: Option<Outcome>) -> Arc<ShardClients> {
    let clients = clients(cluster, true);
    clients.finish_trims_with(Box::new(move |_: PartialTrim| {
        let outcome = outcome.clone();
        Box::pin(async move {
            sleep(TRIM_TIME).await;
            outcome
        })
    }));
    let mut commands = vec![add(0); LIGHT_STEPS_MAX as usize + 200];
    commands.push(Command::Version(versions::ACCOUNTS));
    clients.submit(SHARD, commands).await.expect("there is a leader");
    clients
}

fn added(cluster: &Cluster) -> Vec<u64> {
    cluster.values().into_iter().filter(|value| *value > 0).collect()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(20))]

    #[test]
    fn only_its_own_origin_waits_for_a_trim(script in leader_script(), is_last in any::<bool>()) {
        run(async move {
            let cluster = Cluster::new(script);
            let (clients, origin) = (with_long_stream(&cluster, Some(TRIMMED)).await, Origin::default());
            let commands = [add(1), trim(), add(2)];
            let (first, second) = commands.split_at(if is_last { 2 } else { 3 });
            let own = [first, second, &[add(3)]].map(|it| clients.submit_from(&origin, SHARD, it.to_vec().into()));
            clients.submit(SHARD, vec![add(4)]).await.expect("there is a leader");
            assert_eq!(added(&cluster), [1, 4]);
            let outcomes = futures_util::future::try_join_all(own).await.expect("there is a leader").concat();
            assert!(matches!(outcomes[..], [Outcome::EntryId(_), TRIMMED, Outcome::EntryId(_), Outcome::EntryId(_)]));
            cluster.settle();
            assert_eq!(added(&cluster), [1, 4, 2, 3]);
            assert_eq!((clients.counters().queued_commands.get(), clients.counters().queued_bytes.get()), (0, 0));
        });
    }
}

#[test]
fn nothing_follows_a_trim_that_has_failed() {
    run(async {
        let cluster = Cluster::new([]);
        let clients = with_long_stream(&cluster, None).await;
        let origin = Origin::default();
        let [first, second] = [trim(), add(1)].map(|it| clients.submit_from(&origin, SHARD, vec![it].into()));
        assert_eq!(first.await, Err(Unavailable::OutcomeUnknown));
        assert_eq!(
            (second.await, added(&cluster)),
            (Ok(vec![Outcome::Rejected(Rejection::Skipped)]), vec![])
        );
    });
}

#[test]
fn a_trim_outlives_its_shard() {
    run(async {
        let cluster = Cluster::new([]);
        let clients = with_long_stream(&cluster, Some(TRIMMED)).await;
        let mut submitted = clients.submit(SHARD, vec![trim(), add(1)]);
        sleep(TRIM_TIME / 2).await;
        cluster.remove_shard();
        clients.retain(|_| false);
        assert_eq!((&mut submitted).await, Ok(vec![TRIMMED, Outcome::Rejected(Rejection::Resharded)]));
        assert_eq!(submitted.take_refused(), [add(1)]);
    });
}
