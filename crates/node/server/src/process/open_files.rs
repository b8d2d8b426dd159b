//! Every client needs an open file. If clients took them all, the node could not open its next log segment and would stop.

use anyhow::ensure;
use rivermark_config::Config;
use rivermark_types::limits::{HISTORY_FILES_OPEN_MAX, HTTP_CONNECTIONS_MAX};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// For the log, snapshots, other nodes and HTTP. Under a low limit, half of the files are reserved.
const RESERVED_FILES: u64 = 256;
/// An idle node has 22 files open, and snapshots of its shards open more at once.
const RESERVED_FILES_MIN: u64 = 40;
const OPEN_FILES_MIN: u64 = 64;
const HISTORY_FILES_OPEN_MIN: usize = 4;

/// Raises the limit as far as the system allows, and lowers `maxclients` if that is not enough, as Redis does.
///
/// # Errors
/// The limit is too low for a node.
pub fn raise_limit(config: &Config) -> anyhow::Result<()> {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let is_raised = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }).is_ok();
    let Some(limit) = (if is_raised { maximum } else { current }) else { return Ok(()) };
    let wanted = config.maxclients.get() as u64;
    let clients = clients_within(limit, wanted)?;
    if clients < wanted {
        let advice = advice(wanted);
        tracing::warn!(
            "reduced maxclients from {wanted} to {clients}, because the open file limit is {limit}: {advice}"
        );
        config.maxclients.set(clients as usize);
    }
    Ok(())
}

/// # Errors
/// The current limit does not allow this many clients.
pub fn check(wanted: u64) -> anyhow::Result<()> {
    let Some(limit) = getrlimit(Resource::Nofile).current else { return Ok(()) };
    let clients = clients_within(limit, wanted)?;
    ensure!(
        clients == wanted,
        "only {limit} files may be open, which allows {clients} clients: {}",
        advice(wanted)
    );
    Ok(())
}

/// How many connections the HTTP port may keep open in addition to this many clients.
pub fn http_connections(clients: usize) -> usize {
    http_connections_within(getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX), clients as u64)
}

/// HTTP gets a quarter of the reserve, and the files that neither the reserve nor clients can take.
fn http_connections_within(limit: u64, clients: u64) -> usize {
    let spare = (limit - reserve(limit)).saturating_sub(clients);
    (reserve(limit) / 4 + spare).clamp(1, HTTP_CONNECTIONS_MAX as u64) as usize
}

/// How many history files may stay open.
pub fn history_files() -> usize {
    history_files_within(getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX))
}

/// History files get what HTTP and the node's other files leave of the reserve.
fn history_files_within(limit: u64) -> usize {
    let left = (reserve(limit) - reserve(limit) / 4).saturating_sub(RESERVED_FILES_MIN);
    (left as usize).clamp(HISTORY_FILES_OPEN_MIN, HISTORY_FILES_OPEN_MAX)
}

fn reserve(limit: u64) -> u64 {
    (limit / 2).clamp(RESERVED_FILES_MIN, RESERVED_FILES).min(limit)
}

fn clients_within(limit: u64, wanted: u64) -> anyhow::Result<u64> {
    ensure!(
        limit >= OPEN_FILES_MIN,
        "only {limit} files may be open, and a node needs at least {OPEN_FILES_MIN}: {}",
        advice(wanted)
    );
    Ok(wanted.min(limit - reserve(limit)))
}

fn advice(clients: u64) -> String {
    let files = clients.saturating_add(RESERVED_FILES);
    format!("raise the limit with `ulimit -n {files}`, LimitNOFILE= of systemd or --ulimit nofile= of Docker")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_get_the_files_that_the_node_does_not_need() {
        for (limit, clients) in
            [(63, None), (64, Some(24)), (1024, Some(768)), (10_255, Some(9_999)), (10_256, Some(10_000))]
        {
            assert_eq!(clients_within(limit, 10_000).ok(), clients, "{limit}");
        }
    }

    #[test]
    fn history_files_stay_within_the_reserve() {
        assert_eq!([64, 256, 1024, u64::MAX].map(history_files_within), [4, 56, 128, 128]);
    }

    #[test]
    fn http_gets_a_share_of_the_reserve_and_the_spare_files() {
        for (limit, clients, connections) in [
            (64, 24, 10),
            (1024, 768, 64),
            (1024, 700, 132),
            (11_215, 10_000, 1023),
            (11_217, 10_000, 1024),
            (u64::MAX, 10_000, 1024),
        ] {
            assert_eq!(http_connections_within(limit, clients), connections, "{limit} {clients}");
        }
    }
}
