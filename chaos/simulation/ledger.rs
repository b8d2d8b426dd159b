//! Writes whose results show, without the product's own comparison, whether a copy is one instant of all shards.

use std::cell::Cell;
use std::convert::Infallible;
use std::ops::RangeInclusive;
use std::time::Duration;

use rivermark_commands::NoBlobs;
use rivermark_commands::command::Fragment;
use rivermark_stream::Machine;
use rivermark_tests::Reply;
use rivermark_workload::{Connection, Nodes};
use tokio::time::sleep;

use crate::calls::{RETRY_PAUSE, field, integer, retry, send_once};
use crate::clients::SimulatedNodes;
use crate::final_checks::ask;
use crate::queues::backup::key;
use crate::ranges;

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
/// These are large enough for spans, so a comparison sends only parts of them.
const SCHEDULE: &str = "{b}ledger-schedule";
const BACKLOG: &str = "{c}ledger-backlog";
const COLLECTION_MEMBERS: u64 = 150;
/// The keys that have no policy, so that a restored copy stays as it is.
pub const PLAIN_KEYS: [&str; 6] = [ORDERED[0], ORDERED[1], ORDERED[2], COUNTER, LIST, STREAM];
/// The pause of each writer. The shorter it is, the more writes are in transit at a point.
const PAUSE_MS: RangeInclusive<u64> = 10..=200;
const RENAME_PAUSE: Duration = Duration::from_millis(700);

pub struct Ledger {
    nodes: u64,
    pause: Duration,
    /// The number of the last ordered write.
    pub acknowledged: Cell<u64>,
}

impl Ledger {
    pub async fn create(nodes: u64) -> Self {
        while retry(1, &["EXISTS", JOBS]).await == Reply::Integer(0) {
            send_once(1, &["XGROUP", "CREATE", JOBS, "g", "0", "MKSTREAM"]).await;
        }
        retry(1, &["XGROUP", "SETPOLICY", JOBS, "g", "ACKWAIT", "1h", "DEADLETTER", DEAD_LETTERS]).await;
        let members = || (0..COLLECTION_MEMBERS).map(|number| number.to_string());
        let scored: Vec<String> = members().flat_map(|member| [member.clone(), member]).collect();
        let items: Vec<String> = members().collect();
        for (command, key, words) in [("ZADD", SCHEDULE, &scored), ("RPUSH", BACKLOG, &items)] {
            let words: Vec<&str> =
                [command, key].into_iter().chain(words.iter().map(String::as_str)).collect();
            send_once(1, &words).await;
        }
        loop {
            let length = integer(&retry(1, &["XLEN", NAMES[0]]).await);
            if length == ROTATED_ENTRIES {
                return Self { nodes, pause: ranges::draw_ms(PAUSE_MS), acknowledged: Cell::new(0) };
            }
            send_once(1, &["XADD", NAMES[0], &(length + 1).to_string(), "n", &"x".repeat(500)]).await;
        }
    }

    /// Returns how many ordered writes a copy may have, if it began when so many were acknowledged, and has just ended.
    pub fn bounds_since(&self, acknowledged: u64) -> RangeInclusive<u64> {
        // One more write may have been applied, and not acknowledged yet.
        acknowledged..=self.acknowledged.get() + 1
    }

    pub fn is_changed_by(fragments: &[Fragment]) -> bool {
        let keys = [COUNTER, LIST, STREAM, DEAD_LETTERS];
        fragments.iter().any(|fragment| keys.iter().any(|key| fragment.key.name() == key.as_bytes()))
    }

    pub async fn write(&self) -> Infallible {
        tokio::select! {
            biased;
            never = self.write_in_order() => never,
            never = self.transact() => never,
            never = self.fail_jobs() => never,
            never = self.rename() => never,
            never = self.change_collections() => never,
        }
    }

    pub async fn remove(&self) {
        // Commands that are on their way may yet create keys.
        sleep(RETRY_PAUSE * 10).await;
        retry(
            1,
            &[&["DEL", JOBS, COUNTER, LIST, STREAM, DEAD_LETTERS, SCHEDULE, BACKLOG][..], &ORDERED, &NAMES]
                .concat(),
        )
        .await;
    }

    fn node(&self) -> u64 {
        rand::random_range(1..=self.nodes)
    }

    /// Keeps a connection to a random node until a command on it fails.
    async fn repeat(
        &self,
        pause: Duration,
        round: impl AsyncFn(&mut Connection) -> anyhow::Result<()>,
    ) -> Infallible {
        loop {
            if let Some(mut connection) = SimulatedNodes(self.nodes).connect_any(self.node()).await {
                while round(&mut connection).await.is_ok() {
                    sleep(pause).await;
                }
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    async fn write_in_order(&self) -> Infallible {
        self.repeat(self.pause / 4, async |connection| {
            let number = self.acknowledged.get() + 1;
            // With GT, a repeated or late write changes nothing.
            ask(connection, &["ZADD", ORDERED[number as usize % 3], "GT", &number.to_string(), "last"])
                .await?;
            self.acknowledged.set(number);
            Ok(())
        })
        .await
    }

    async fn transact(&self) -> Infallible {
        let commands: [&[&str]; 5] = [
            &["MULTI"],
            &["INCR", COUNTER],
            &["RPUSH", LIST, "x"],
            &["XADD", STREAM, "*", "n", "1"],
            &["EXEC"],
        ];
        self.repeat(self.pause, async |connection| {
            for command in commands {
                ask(connection, command).await?;
            }
            Ok(())
        })
        .await
    }

    async fn fail_jobs(&self) -> Infallible {
        self.repeat(self.pause, async |connection| {
            let id = ask(connection, &["XADD", JOBS, "*", "n", "1"]).await?.text().unwrap_or_default();
            ask(connection, &["XREADGROUP", "GROUP", "g", "ann", "STREAMS", JOBS, ">"]).await?;
            ask(connection, &["XNACK", JOBS, "g", "FATAL", "IDS", "1", &id]).await.map(drop)
        })
        .await
    }

    async fn change_collections(&self) -> Infallible {
        self.repeat(self.pause * 4, async |connection| {
            let [score, member] = [(); 2].map(|()| rand::random_range(0..COLLECTION_MEMBERS).to_string());
            ask(connection, &["ZADD", SCHEDULE, &score, &member]).await?;
            ask(connection, &["LPUSH", BACKLOG, &member]).await?;
            ask(connection, &["LTRIM", BACKLOG, "0", &COLLECTION_MEMBERS.to_string()]).await.map(drop)
        })
        .await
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

/// Checks a cluster that has a copy. It must have the first n ordered writes and no others, for an n within the bounds, and the renamed stream once.
pub async fn check_order(node: u64, bounds: &[RangeInclusive<u64>]) -> Result<(), String> {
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

/// Checks a promoted standby. Transactions must be whole, and each failed job must be one dead letter. If its point is recent, it must have
/// both.
pub async fn check_promoted(node: u64, is_recent: bool) -> Result<(), String> {
    let number = async |words: &[&str]| integer(&retry(node, words).await);
    let parts = [
        number(&["INCRBY", COUNTER, "0"]).await,
        number(&["LLEN", LIST]).await,
        number(&["XLEN", STREAM]).await,
    ];
    let failed = integer(field(&retry(node, &["XINFO", "POLICY", JOBS, "g"]).await, "dead-lettered")?);
    if is_recent && (parts[0] == 0 || failed == 0) {
        return Err(format!("the promoted standby has {} transactions and {failed} failed jobs", parts[0]));
    }
    judge_whole(parts, failed, number(&["XLEN", DEAD_LETTERS]).await)
}

/// Makes both checks on the contents of a backup.
pub fn check_contents(contents: &Machine, bounds: &[RangeInclusive<u64>]) -> Result<(), String> {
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
    judge_order(numbers.into(), bounds, NAMES.map(length).into())?;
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
) -> Result<(), String> {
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

fn judge_whole(parts: [i64; 3], failed: i64, dead_letters: i64) -> Result<(), String> {
    if parts != [parts[0]; 3] {
        return Err(format!("the copy has {parts:?} parts of the same transactions"));
    }
    if failed != dead_letters {
        return Err(format!("the copy has {dead_letters} dead letters of {failed} failed jobs"));
    }
    Ok(())
}
