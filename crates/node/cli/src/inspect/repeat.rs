//! Runs a command once, or repeatedly for `--watch` and `--follow`.

use std::time::Duration;

use rivermark_output::{is_closed, say_err};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

use crate::client::Failure;

/// The exit code of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Done = 0,
    /// A condition of `--fail-if` holds, or there is no such stream.
    Failed = 1,
    Unknown = 2,
}

/// With an interval, repeats until a round fails or nobody reads the output. Once the node has responded, an outage of
/// any length is retried.
pub(crate) async fn repeat(
    interval: Option<Duration>,
    mut round: impl AsyncFnMut() -> anyhow::Result<Verdict>,
) -> anyhow::Result<Verdict> {
    repeat_until(interval, async || Ok((round().await?, false))).await
}

/// Like [`repeat`], but a round also says whether it was the last.
pub(crate) async fn repeat_until(
    interval: Option<Duration>,
    mut round: impl AsyncFnMut() -> anyhow::Result<(Verdict, bool)>,
) -> anyhow::Result<Verdict> {
    let (mut verdict, mut is_last) = round().await?;
    let Some(interval) = interval else { return Ok(verdict) };
    let mut is_unreachable = false;
    while verdict != Verdict::Failed && !is_last {
        if is_closed() || tokio::time::timeout(interval, reader_gone()).await.is_ok() {
            return Ok(Verdict::Done);
        }
        match round().await {
            Ok(latest) => {
                (verdict, is_last) = latest;
                is_unreachable = false;
            }
            Err(error) if matches!(error.downcast_ref(), Some(Failure::Unavailable(_))) => {
                if !std::mem::replace(&mut is_unreachable, true) {
                    say_err!("rivermark: {error:#}; retrying");
                }
            }
            Err(error) => return Err(error),
        }
    }
    Ok(verdict)
}

/// Without this, `peek --follow | head` would last until the next entry arrives.
#[expect(deprecated, reason = "it is unsound only for descriptors that get closed, and stdout stays open")]
async fn reader_gone() {
    match AsyncFd::with_interest(std::io::stdout(), Interest::ERROR) {
        Ok(stdout) => drop(stdout.ready(Interest::ERROR).await),
        // Files cannot be polled, and have no reader to lose.
        Err(_) => std::future::pending().await,
    }
}
