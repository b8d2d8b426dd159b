//! Renames and copies a stream of many files between shards, while nodes stop and start. Every replica must then have all its
//! entries on its own disk: the observer of each node reports any that is missing as damage.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Result, ensure};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::time::sleep;

use crate::clients::connect;
use crate::cluster::ClusterSpec;
use crate::final_checks::{ask, retry, run_doctor, send};

const ENTRIES: u64 = 60;
const VALUE_BYTES: usize = 400;
const MOVES: usize = 4;
/// About as long as a move takes.
const STOP_WITHIN_MS: u64 = 300;
const DOWN_FOR: Duration = Duration::from_millis(200);
/// A move with an unknown outcome has reserved its target by then, so that a read of that waits for it.
const SETTLE_TIME: Duration = Duration::from_secs(5);

/// `tags` has a hash tag for each shard, and `down` are the nodes that the driver keeps down.
///
/// # Errors
/// Says what the cluster did wrong.
pub async fn check(
    spec: ClusterSpec,
    tags: &[String],
    down: &RefCell<BTreeSet<u64>>,
    seed: u64,
) -> Result<()> {
    let mut random = StdRng::seed_from_u64(seed);
    let key = |number: usize| format!("{}shared-{number}", tags[number % tags.len()]);
    let mut client = connect(1).await?;
    for _ in 0..ENTRIES {
        let value: String = (0..VALUE_BYTES).map(|_| random.random_range('!'..='~')).collect();
        ask(&mut client, &["XADD", &key(0), "*", "f", &value]).await?;
    }
    let entries = ask(&mut client, &["XRANGE", &key(0), "-", "+"]).await?;
    let mut at = 0;
    for next in 1..=MOVES {
        let from = key(at);
        let to = key(next);
        let is_copy = random.random();
        let stopped = match random.random_range(0..3) {
            0 => BTreeSet::new(),
            1 => [random.random_range(1..=spec.nodes)].into(),
            _ => (1..=spec.nodes).collect(),
        };
        let stopping = async {
            sleep(Duration::from_millis(random.random_range(0..STOP_WITHIN_MS))).await;
            down.replace(stopped);
            sleep(DOWN_FOR).await;
            down.take();
        };
        let command = [if is_copy { "COPY" } else { "RENAME" }, &from, &to];
        let (moved, ()) = tokio::join!(send(&command), stopping);
        if moved.is_err() {
            sleep(SETTLE_TIME).await;
        }
        let is_there = retry(&["XRANGE", &to, "-", "+"]).await? == entries;
        ensure!(is_there || moved.is_err(), "{command:?} got {moved:?}, but the entries are not there");
        if is_there {
            retry(&["DEL", &from]).await?;
            at = next;
        }
    }
    // Nothing is cached afterwards, and the old keys' files have had time to go.
    retry(&["SAVE"]).await?;
    sleep(Duration::from_secs(2)).await;
    down.replace((1..=spec.nodes).collect());
    sleep(DOWN_FOR).await;
    down.take();
    retry(&["XGROUP", "CREATE", &key(at), "g", "0"]).await?;
    let read = retry(&["XREADGROUP", "GROUP", "g", "c", "STREAMS", &key(at), ">"]).await?;
    ensure!(read.items().first().and_then(|of| of.items().get(1)) == Some(&entries), "a group got {read:?}");
    run_doctor().await.map(drop)
}
