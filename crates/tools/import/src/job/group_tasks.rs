//! Works on the groups of one stream at the same time, because each takes several round trips.

use std::pin::pin;

use futures_util::{StreamExt, stream};

use crate::fault::{Fault, Result};

const GROUPS_AT_ONCE: usize = 64;

/// Returns the results in the order of the tasks.
pub(crate) async fn concurrently<T>(
    tasks: impl Iterator<Item = impl Future<Output = Result<T>>>,
) -> Result<Vec<T>> {
    let mut all = pin!(stream::iter(tasks).buffered(GROUPS_AT_ONCE));
    let mut results = Vec::new();
    // Only an outage cancels the other groups. A write that was abandoned could take effect during the next attempt.
    while let Some(result) = all.next().await {
        match result {
            Err(fault @ Fault::Unavailable(_)) => return Err(fault),
            other => results.push(other),
        }
    }
    results.into_iter().collect()
}
