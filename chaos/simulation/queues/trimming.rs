//! Trims a stream whose groups have so many queued entries that it takes slices, and stops nodes between two of them.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Result, ensure};
use rivermark_oracle::Account;
use rivermark_tests::Reply as Wire;
use rivermark_tests::resp::encode;
use rivermark_types::limits::LIGHT_STEPS_MAX;
use rivermark_workload::replies::account;
use tokio::time::sleep;

use crate::clients::connect;
use crate::cluster::ClusterSpec;
use crate::final_checks::{ask, retry};

const GROUPS: u64 = 64;
const ENTRIES: u64 = LIGHT_STEPS_MAX / GROUPS + 150;
/// For every replica to catch up, and for the dead letters to arrive.
const SETTLE_TIME: Duration = Duration::from_secs(3);
const DOWN_FOR: Duration = Duration::from_millis(200);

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
    let key = format!("{}stuck", tags[0]);
    let dead = format!("{}stuck:dead", tags[tags.len() - 1]);
    fill(&key, &dead).await?;
    sleep(SETTLE_TIME).await;
    let mut watcher = connect(1).await?;
    let trim = ["XTRIM", &key, "MAXLEN", "0"];
    let variant = seed;
    let next_id = format!("{}-0", ENTRIES + 1);
    let (first, reply, added) = match variant % 4 {
        0 | 1 => (
            vec!["XADD", &key, "MAXLEN", "0", &next_id, "customer", "ann"],
            Wire::Bulk(next_id.clone().into()),
            1,
        ),
        _ => (trim.to_vec(), Wire::Integer(ENTRIES.cast_signed()), 0),
    };
    let interrupt = async {
        let mut length = Wire::Integer(ENTRIES.cast_signed());
        while length == Wire::Integer(ENTRIES.cast_signed()) {
            length = ask(&mut watcher, &["XLEN", &key]).await?;
        }
        ensure!(length != Wire::Integer(0), "no other command ran during {first:?}");
        down.replace([spec.nodes - variant / 4 % spec.nodes].into());
        sleep(DOWN_FOR).await;
        down.take();
        Ok(())
    };
    let (trimmed, interrupted) = tokio::join!(send_before_deletion(&first, &key), interrupt);
    interrupted?;
    match trimmed {
        Ok(replies) => {
            ensure!(replies == [reply, Wire::Integer(0)], "{first:?} and an XDEL returned {replies:?}")
        }
        Err(_) => _ = retry(&trim).await?,
    }
    sleep(SETTLE_TIME).await;
    // The first entry is still on lease.
    let ended = ENTRIES - 1;
    let open = Account { offered: ENTRIES + added, open: 1, ..Account::default() };
    for (group, expected) in [
        ("0", Account { dead_lettered: ended - 1, lost: added + 1, ..open }),
        ("1", Account { lost: ended + added, ..open }),
    ] {
        let found = account(&retry(&["XINFO", "POLICY", &key, group, "ACCOUNT"]).await?);
        ensure!(found == Some(expected), "group {group} has {found:?} instead of {expected:?}");
    }
    let dead_letters = retry(&["XLEN", &dead]).await?;
    ensure!(
        dead_letters == Wire::Integer((ended - 1).cast_signed()),
        "group 0 has {dead_letters:?} dead letters, which differs from its account"
    );
    Ok(())
}

/// The XDEL of the last job finds it only if it overtakes the trim.
async fn send_before_deletion(trim: &[&str], key: &str) -> Result<[Wire; 2]> {
    let mut client = connect(1).await?;
    client.send(&[encode(trim), encode(&["XDEL", key, &ENTRIES.to_string()])].concat()).await?;
    let replies = [client.reply().await?, client.reply().await?];
    ensure!(!replies.iter().any(Wire::is_error), "{replies:?}");
    Ok(replies)
}

/// All entries have the same key. Only the first group has a dead-letter stream. That group does not get the last entry, because
/// XDEL would also find its copy of a trimmed job that is not a dead letter yet.
async fn fill(key: &str, dead: &str) -> Result<()> {
    let mut client = connect(1).await?;
    ask(&mut client, &["MULTI"]).await?;
    for id in 1..ENTRIES {
        ask(&mut client, &["XADD", key, &id.to_string(), "customer", "ann"]).await?;
    }
    for number in 0..GROUPS {
        let group = &*number.to_string();
        let dead = if number == 0 { dead } else { "" };
        let policy = ["ACKWAIT", "1h", "ORDERFIELD", "customer", "DEADLETTER", dead];
        ask(&mut client, &["XGROUP", "CREATE", key, group, "0"]).await?;
        ask(&mut client, &[&["XGROUP", "SETPOLICY", key, group][..], &policy].concat()).await?;
        ask(&mut client, &["XREADGROUP", "GROUP", group, "stuck", "STREAMS", key, ">"]).await?;
        if number == 0 {
            ask(&mut client, &["XADD", key, &ENTRIES.to_string(), "customer", "ann"]).await?;
        }
    }
    ask(&mut client, &["EXEC"]).await.map(drop)
}
