//! Kills the long scripts of a shard, and waits until they have ended.

use std::time::Duration;

use rivermark_raft::Replica;
use tokio::time::{sleep, timeout};

use super::read_scripts::ReadScripts;

/// A script that computes ends at once. One that waits for the disk cannot end before its read returns.
const END_TIMEOUT: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// `Query::KillScript` has this number as its outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ScriptKill {
    NoScript = 0,
    Ended = 1,
    /// A script may still start again at another leader. Routers of earlier releases take this for 0.
    NotEnded = 2,
}

pub(super) async fn kill(replica: &Replica, read_scripts: &ReadScripts) -> ScriptKill {
    let leadership = *replica.leadership().borrow();
    let mut switches = read_scripts.killable(replica.shard());
    switches.extend(replica.killable_script());
    switches.retain(|switch| switch.kill() || switch.is_killed());
    if switches.is_empty() {
        return ScriptKill::NoScript;
    }
    let ended = async {
        while switches.iter().any(|switch| switch.is_killed()) {
            sleep(POLL_INTERVAL).await;
        }
    };
    // The end of a term also releases the switches, of scripts that the next leader will run.
    if timeout(END_TIMEOUT, ended).await.is_ok() && *replica.leadership().borrow() == leadership {
        ScriptKill::Ended
    } else {
        ScriptKill::NotEnded
    }
}
