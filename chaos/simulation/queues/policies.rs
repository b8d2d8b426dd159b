//! Sets and deletes default policies while faults are injected, creates streams that get them, and moves those to another shard.
//! In the end, every stream that arrived must have its policies and its delayed entry.

use std::time::Duration;

use anyhow::Result;
use rivermark_tests::Reply as Wire;
use rivermark_types::versions;
use rivermark_workload::replies::field;
use rivermark_workload::{Connection, Nodes};
use tokio::time::sleep;

use crate::clients::{SimulatedNodes, connect};
use crate::cluster::ClusterSpec;
use crate::final_checks::ask;
use crate::trials::hash_tag;

const PAUSE: Duration = Duration::from_millis(700);
const ROUNDS_MAX: i64 = 30;
/// In the year 2096.
const DUE_MS: &str = "4000000000000";
/// No stream reaches it.
const RETAIN_BYTES: &str = "1000000000";

/// A round in which every command was acknowledged. Its number is in its options, and odd rounds delete their default.
pub struct Round {
    number: i64,
    pattern: String,
    source: String,
    target: String,
}

impl Round {
    fn keeps_default(&self) -> bool {
        self.number % 2 == 0
    }

    fn ack_wait_ms(&self) -> i64 {
        1_000 + self.number
    }

    async fn run(&self, connection: &mut Connection) -> Result<()> {
        let Self { number, pattern, source, target } = self;
        let group = ["ACKWAIT", &self.ack_wait_ms().to_string(), "MAXDELIVER", "3", "DEADLETTER", "dead:*"];
        let stream = ["DELAY-FIELD", "due", "RETAIN-BYTES", RETAIN_BYTES];
        ask(connection, &[&["XDEFAULT", "SET", pattern], &stream[..], &group[..]].concat()).await?;
        ask(connection, &["XGROUP", "CREATE", source, "group", "0", "MKSTREAM"]).await?;
        ask(connection, &["XADD", source, "*", "due", DUE_MS]).await?;
        ask(connection, &["XGROUP", "SETPOLICY", source, "group", "PREFETCH", &number.to_string()]).await?;
        ask(connection, &["XCFGSET", source, "RETAIN-AGE", &number.to_string(), "GAP-ERROR", "1"]).await?;
        if !self.keeps_default() {
            ask(connection, &["XDEFAULT", "DEL", pattern]).await?;
        }
        ask(connection, &[if number % 3 == 0 { "COPY" } else { "RENAME" }, source, target]).await.map(drop)
    }
}

/// Returns the rounds that were completed.
pub async fn change(spec: ClusterSpec, is_over: impl Fn() -> bool) -> Vec<Round> {
    let mut rounds = Vec::new();
    for number in (1..=ROUNDS_MAX).take_while(|_| !is_over()) {
        let round = Round {
            number,
            pattern: format!("*defaulted{number}"),
            source: format!("{}defaulted{number}", hash_tag(0, spec.tags())),
            target: format!("{}moved{number}", hash_tag(spec.tags() - 1, spec.tags())),
        };
        if let Some(mut connection) = SimulatedNodes(spec.nodes).connect_any(number.unsigned_abs()).await
            && round.run(&mut connection).await.is_ok()
        {
            rounds.push(round);
        }
        sleep(PAUSE).await;
    }
    rounds
}

/// # Errors
/// If the cluster does not serve.
pub async fn check(spec: ClusterSpec, rounds: &[Round]) -> Result<Vec<String>> {
    let mut connection = connect(1).await?;
    let defaults = ask(&mut connection, &["XDEFAULT", "LIST"]).await?;
    let mut findings =
        Vec::from_iter(rounds.is_empty().then(|| "no default policy could be used".to_owned()));
    for round in rounds {
        let Round { number, pattern, source, target } = round;
        let is_listed = defaults
            .items()
            .iter()
            .any(|one| field(one, "pattern").and_then(Wire::text).as_ref() == Some(pattern));
        if is_listed != round.keeps_default() {
            findings.push(format!("the last change to the default for {pattern} is lost: {defaults:?}"));
        }
        let stream = ask(&mut connection, &["XINFO", "POLICY", target]).await?;
        let group = ask(&mut connection, &["XINFO", "POLICY", target, "group"]).await?;
        for (info, name, expected) in [
            (&stream, "delayed", Wire::Integer(1)),
            (&stream, "retain-age", Wire::Integer(*number)),
            (&stream, "suspended", Wire::Integer(0)),
            (&group, "ackwait", Wire::Integer(round.ack_wait_ms())),
            (&group, "prefetch", Wire::Integer(*number)),
            (&group, "deadletter", Wire::Bulk(format!("dead:{source}").into())),
        ] {
            if field(info, name) != Some(&expected) {
                findings.push(format!("{name} of {target} is not {expected:?}: {info:?}"));
            }
        }
    }
    // After an upgrade, a shard may not have the new version yet.
    if let Some(round) = rounds.iter().find(|round| round.keeps_default())
        && spec.version >= versions::KEPT_DEAD_LETTERS
    {
        findings.extend(check_dead_letter_stream(&mut connection, round).await?);
    }
    Ok(findings)
}

/// The dead-letter stream of a round matches the round's pattern. It must get all of the default but its retention.
async fn check_dead_letter_stream(connection: &mut Connection, round: &Round) -> Result<Option<String>> {
    let key = &format!("dead:{}", round.source);
    // A full node refuses it.
    if ask(connection, &["XADD", key, "*", "n", "1"]).await.is_err() {
        return Ok(None);
    }
    let info = ask(connection, &["XINFO", "POLICY", key]).await?;
    ask(connection, &["DEL", key]).await?;
    let is_right = field(&info, "retain-bytes") == Some(&Wire::Integer(0))
        && field(&info, "delay-field") == Some(&Wire::Bulk("due".into()));
    Ok((!is_right).then(|| format!("{key} must have its default policy without the retention: {info:?}")))
}
