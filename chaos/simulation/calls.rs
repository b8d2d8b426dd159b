//! Commands for the clients that must get on although faults are injected, and ways to wait.

use std::time::Duration;

use rivermark_tests::Reply;
use tokio::time::sleep;

use crate::clients::connect;
use crate::cluster::POLL_INTERVAL;
use crate::final_checks::ask;

pub const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Repeats a command until it succeeds.
pub async fn retry(node: u64, words: &[&str]) -> Reply {
    loop {
        if let Ok(mut connection) = connect(node).await
            && let Ok(reply) = ask(&mut connection, words).await
        {
            return reply;
        }
        sleep(RETRY_PAUSE).await;
    }
}

/// Sends a command on a new connection. Returns `None` if no reply arrives.
pub async fn send_once(node: u64, command: &[&str]) -> Option<Reply> {
    connect(node).await.ok()?.command(command).await.ok()
}

/// Waits for a condition that another simulated program, or the driver, brings about.
pub async fn wait_until(condition: impl Fn() -> bool) {
    while !condition() {
        sleep(POLL_INTERVAL).await;
    }
}

/// Does some work, and cancels it once a condition holds. Returns its result unless it was cancelled.
pub async fn run_until<T>(is_over: impl Fn() -> bool, work: impl Future<Output = T>) -> Option<T> {
    tokio::select! {
        biased;
        () = wait_until(is_over) => None,
        result = Box::pin(work) => Some(result),
    }
}

/// Finds a field in a reply that has names and values in turn.
pub fn field<'a>(reply: &'a Reply, name: &str) -> Result<&'a Reply, String> {
    rivermark_workload::replies::field(reply, name).ok_or_else(|| format!("{reply:?} lacks {name}"))
}

pub fn integer(reply: &Reply) -> i64 {
    let Reply::Integer(number) = reply else { panic!("{reply:?} is not a number") };
    *number
}
