//! Writes whose results show, without the product's own comparison, whether a copy is one instant of all shards.

use std::cell::Cell;
use std::convert::Infallible;
use std::ops::RangeInclusive;
use std::time::Duration;

use rivermark_commands::NoBlobs;
use rivermark_commands::command::Fragment;
use rivermark_stream::Machine;
use rivermark_tests::Reply;
use tokio::time::sleep;

use crate::clients::connect;
use crate::queues::backup::key;
use crate::scenario::ScenarioResult;
use crate::scenario::client::{RETRY_PAUSE, retry};
use crate::scenario::standby::{field, integer, send_once};

/// Write number n goes to the key n modulo 3, and is sent only when the one before it is acknowledged.
const ORDERED: [&str; 3] = ["{a}ordered", "{b}ordered", "{c}ordered"];
/// One transaction adds to this key and the next two.
const COUNTER: &str = "{a}ledger";
const LIST: &str = "{b}ledger";
const STREAM: &str = "{c}ledger";
const JOBS: &str = "{a}ledger-jobs";
const DEAD_LETTERS: &str = "{b}ledger-dead";
/// The names that one stream has in turn.
const NAMES: [&str; 3] = ["{a}rotated", "{a}rotated-again", "{b}rotated"];
const ROTATED_ENTRIES: i64 = 40;
const PAUSE: Duration = Duration::from_millis(20);
const RENAME_PAUSE: Duration = Duration::from_millis(700);

pub(super) struct Ledger {
    nodes: u64,
    /// The number of the last ordered write.
    pub acknowledged: Cell<u64>,
}

impl Ledger {
    pub async fn create(nodes: u64) -> Self {
        while retry(1, &["EXISTS", JOBS]).await == Reply::Integer(0) {
            send_once(1, &["XGROUP", "CREATE", JOBS, "g", "0", "MKSTREAM"]).await;
        }
        retry(1, &["XGROUP", "SETPOLICY", JOBS, "g", "ACKWAIT", "1h", "DEADLETTER", DEAD_LETTERS]).await;
        loop {
            let length = integer(&retry(1, &["XLEN", NAMES[0]]).await);
            if length == ROTATED_ENTRIES {
                return Self { nodes, acknowledged: Cell::new(0) };
            }
            send_once(1, &["XADD", NAMES[0], &(length + 1).to_string(), "n", &"x".repeat(500)]).await;
        }
    }

    pub fn is_changed_by(fragments: &[Fragment]) -> bool {
        let keys = [COUNTER, LIST, STREAM, DEAD_LETTERS];
        fragments.iter().any(|fragment| keys.iter().any(|key| fragment.key.name() == key.as_bytes()))
    }

    pub async fn write(&self) -> Infallible {
        tokio::select! {
            never = self.write_in_order() => never,
            never = self.transact() => never,
            never = self.fail_jobs() => never,
            never = self.rename() => never,
        }
    }

    pub async fn remove(&self) {
        // Commands that are on their way may yet create keys.
        sleep(RETRY_PAUSE * 10).await;
        retry(1, &[&["DEL", JOBS, COUNTER, LIST, STREAM, DEAD_LETTERS][..], &ORDERED, &NAMES].concat()).await;
    }

    fn node(&self) -> u64 {
        rand::random_range(1..=self.nodes)
    }

    async fn write_in_order(&self) -> Infallible {
        loop {
            let number = self.acknowledged.get() + 1;
            // With GT, a repeated or late write changes nothing.
            let write = ["ZADD", ORDERED[number as usize % 3], "GT", &number.to_string(), "last"];
            match send_once(self.node(), &write).await {
                Some(Reply::Integer(_)) => self.acknowledged.set(number),
                _ => sleep(RETRY_PAUSE).await,
            }
        }
    }

    async fn transact(&self) -> Infallible {
        let commands: [&[&str]; 5] = [
            &["MULTI"],
            &["INCR", COUNTER],
            &["RPUSH", LIST, "x"],
            &["XADD", STREAM, "*", "n", "1"],
            &["EXEC"],
        ];
        loop {
            if let Ok(mut connection) = connect(self.node()).await {
                for command in commands {
                    if !connection.command(command).await.is_ok_and(|reply| !reply.is_error()) {
                        sleep(RETRY_PAUSE).await;
                        break;
                    }
                }
            }
            sleep(PAUSE).await;
        }
    }

    async fn fail_jobs(&self) -> Infallible {
        loop {
            sleep(PAUSE).await;
            let added = send_once(self.node(), &["XADD", JOBS, "*", "n", "1"]).await;
            let Some(id) = added.filter(|reply| !reply.is_error()).and_then(|reply| reply.text()) else {
                sleep(RETRY_PAUSE).await;
                continue;
            };
            send_once(self.node(), &["XREADGROUP", "GROUP", "g", "ann", "STREAMS", JOBS, ">"]).await;
            send_once(self.node(), &["XNACK", JOBS, "g", "FATAL", "IDS", "1", &id]).await;
        }
    }

    async fn rename(&self) -> Infallible {
        loop {
            for (from, to) in NAMES.iter().zip(NAMES.iter().cycle().skip(1)) {
                sleep(RENAME_PAUSE).await;
                send_once(self.node(), &["RENAME", from, to]).await;
            }
        }
    }
}

/// The copy must have the first n ordered writes and no others, for an n within the bounds, and the renamed stream once.
pub(super) async fn check_order(node: u64, bounds: &[RangeInclusive<u64>]) -> ScenarioResult {
    let mut numbers = Vec::new();
    for key in ORDERED {
        let score = retry(node, &["ZSCORE", key, "last"]).await.text();
        numbers.push(score.map_or(0, |text| text.parse::<u64>().expect("scores are whole")));
    }
    let mut lengths = Vec::new();
    for name in NAMES {
        lengths.push(integer(&retry(node, &["XLEN", name]).await));
    }
    judge_order(numbers, bounds, lengths)
}

/// Transactions must be whole, and each failed job must be one dead letter.
pub(super) async fn check_promoted(node: u64) -> ScenarioResult {
    let number = async |words: &[&str]| integer(&retry(node, words).await);
    let parts = [
        number(&["INCRBY", COUNTER, "0"]).await,
        number(&["LLEN", LIST]).await,
        number(&["XLEN", STREAM]).await,
    ];
    let failed = integer(field(&retry(node, &["XINFO", "POLICY", JOBS, "g"]).await, "dead-lettered")?);
    if parts[0] == 0 || failed == 0 {
        return Err(format!("the promoted standby has {} transactions and {failed} failed jobs", parts[0]));
    }
    judge_whole(parts, failed, number(&["XLEN", DEAD_LETTERS]).await)
}

/// Both checks, for the contents of a backup.
pub(super) fn check_contents(contents: &Machine, bounds: RangeInclusive<u64>) -> ScenarioResult {
    let member = |name| {
        let members = contents
            .key_view(&key(name), contents.last_stamp())
            .map(|view| Vec::from_iter(view.members_from(0)));
        members.unwrap_or_default()
    };
    let length = |name| {
        contents.view_of(&key(name), contents.last_stamp(), &NoBlobs).map_or(0, |view| view.length as i64)
    };
    let numbers = ORDERED.map(|name| member(name).first().and_then(|it| it.score).unwrap_or(0.0) as u64);
    judge_order(numbers.into(), &[bounds], NAMES.map(length).into())?;
    let counter =
        member(COUNTER).first().map_or(0, |it| String::from_utf8_lossy(&it.value).parse().expect("a number"));
    let jobs = key(JOBS);
    let groups =
        contents.view_of(&jobs, contents.last_stamp(), &NoBlobs).ok_or("the jobs are missing")?.groups();
    let failed = groups.map(|group| group.dead_lettered() as i64).sum();
    judge_whole([counter, member(LIST).len() as i64, length(STREAM)], failed, length(DEAD_LETTERS))
}

fn judge_order(
    mut numbers: Vec<u64>,
    bounds: &[RangeInclusive<u64>],
    mut lengths: Vec<i64>,
) -> ScenarioResult {
    numbers.sort_unstable();
    let last = numbers[2];
    if numbers != [last.saturating_sub(2), last.saturating_sub(1), last] {
        return Err(format!(
            "the copy's last ordered writes are {numbers:?}, which the source never had together"
        ));
    }
    if !bounds.iter().any(|bounds| bounds.contains(&last)) {
        return Err(format!("the copy has {last} ordered writes, but the source had {bounds:?} at its time"));
    }
    lengths.sort_unstable();
    if lengths != [0, 0, ROTATED_ENTRIES] {
        return Err(format!("the names of the renamed stream have {lengths:?} entries"));
    }
    Ok(())
}

fn judge_whole(parts: [i64; 3], failed: i64, dead_letters: i64) -> ScenarioResult {
    if parts != [parts[0]; 3] {
        return Err(format!("the copy has {parts:?} parts of the same transactions"));
    }
    if failed != dead_letters {
        return Err(format!("the copy has {dead_letters} dead letters of {failed} failed jobs"));
    }
    Ok(())
}
