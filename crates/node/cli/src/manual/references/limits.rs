//! The limits that users meet, with the values of their constants.

use rivermark_output::human::count;
use rivermark_types::limits::*;

use super::table;

const DAY_S: u64 = 86_400;

/// Exact, unlike the sizes in reports.
fn size(bytes: usize) -> String {
    match (bytes.trailing_zeros(), bytes) {
        (20.., _) => format!("{} MiB", bytes >> 20),
        (10.., ..0x10_0000) => format!("{} KiB", bytes >> 10),
        _ => format!("{} bytes", count(bytes as u64)),
    }
}

#[rustfmt::skip]
pub(super) fn requests() -> String {
    table(["what", "limit"], [
        ["a request about keys".into(), size(COMMAND_BYTES_MAX)],
        ["a reply, or all that a transaction reads from one shard".into(), size(RANGE_BYTES_MAX)],
        ["a string together with its key".into(), size(STRING_BYTES_MAX)],
        ["the `MATCH` pattern of HSCAN, SSCAN or ZSCAN".into(), size(CHANNEL_BYTES_MAX)],
        ["a stream's entry or a message, with its key and 1 KiB of overhead".into(), size(COMMAND_BYTES_MAX)],
        ["the name of a channel, or a pattern of channels".into(), size(CHANNEL_BYTES_MAX)],
        ["the subscriptions of a connection".into(), count(SUBSCRIPTIONS_MAX as u64)],
        ["databases".into(), DATABASES.to_string()],
        ["shards".into(), count(SHARDS_MAX as u64)],
    ])
}

#[rustfmt::skip]
pub(super) fn policies() -> String {
    table(["what", "limit"], [
        ["leases, backoffs and pauses".into(), format!("{} days. `ACKWAIT` is at least {} ms", POLICY_MS_MAX / 1000 / DAY_S, ACK_WAIT_MS_MIN)],
        ["number of values in `BACKOFF`".into(), BACKOFF_STEPS_MAX.to_string()],
        ["`MAXDELIVER`, `MAXPENDING`, `PREFETCH`, `MAXQUEUED`, REDRIVE's `COUNT`".into(), count(POLICY_COUNT_MAX)],
        ["`RETAIN-AGE`".into(), format!("{} days", count(RETAIN_AGE_S_MAX / DAY_S))],
        ["a due time".into(), "before the year 10000".into()],
        ["length of `DEADLETTER`, `DELAY-FIELD`, an order field or path, a filter, or a default policy's pattern".into(), size(POLICY_NAME_BYTES_MAX)],
        ["steps in a JSON path".into(), "16".into()],
        ["a group's pending jobs when you set `ORDERFIELD`".into(), format!("{} jobs, with {} in total. With more, the option is refused, because setting it reads every pending job", count(PENDING_TO_ORDER_MAX), size(PENDING_TO_ORDER_BYTES_MAX as usize))],
        ["how far one XREADGROUP searches past queued and filtered entries".into(), format!("{} entries or {}. A read that already has a job to return gives up sooner, after {} entries. A read without `BLOCK` \
             stops at the limit, so its reply can be empty although there are jobs further on. A blocking read keeps looking", count(UNDELIVERED_SCAN_MAX), size(UNDELIVERED_SCAN_BYTES_MAX), count(SLICE_ENTRIES))],
        ["`REASON`".into(), format!("{}. Its length times the number of ids in the XNACK must not exceed {}", size(NACK_REASON_BYTES_MAX), size(COMMAND_BYTES_MAX))],
        ["default policies".into(), DEFAULT_POLICIES_MAX.to_string()],
        ["a group's copies of trimmed pending jobs".into(), format!("{}, or {} while a node is short of memory or disk space. Further jobs are lost", size(KEPT_JOBS_BYTES_MAX), size(KEPT_JOBS_BYTES_MAX_WHEN_SHORT))],
        ["a group's unfinished redriven jobs".into(), format!("{}. REDRIVE leaves further dead letters where they are", size(KEPT_JOBS_BYTES_MAX))],
        ["RENAMEs and changes of `DEADLETTER` after which REDRIVE still finds older dead letters".into(), format!("The group remembers {} combinations of the two names", DEAD_LETTER_ORIGINS_MAX)],
        ["consumers that can share one connection under `CLOSEWAIT`".into(), format!("{}. A consumer counts once for each stream that it reads", count(CONNECTION_CONSUMERS_MAX as u64))],
        ["delayed entries".into(), "They must fit in memory".into()],
    ])
}

#[rustfmt::skip]
pub(super) fn http() -> String {
    table(["what", "limit", "beyond it"], [
        ["connections".into(), format!("{}. With a low open-file limit, 64 plus those that `maxclients` leaves unused. Below 512 open files, an eighth of \
             that limit takes the place of 64, but at least 10", count(HTTP_CONNECTIONS_MAX as u64)), "A new connection evicts the one that has waited longest for its client. Requests that the node is working on are \
             never evicted, and downloads are evicted last".into()],
        ["time to send a request".into(), format!("{} s", HTTP_REQUEST_MS_MAX / 1000), "The node closes the connection".into()],
        ["idle time between requests, or without progress in reading a response".into(), format!("{} s", HTTP_IDLE_MS_MAX / 1000), "The node closes the connection".into()],
        ["time without an answer to TCP keepalives".into(), "60 s".into(), "The node closes the connection".into()],
    ])
}
