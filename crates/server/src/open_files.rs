//! Every client needs an open file. If clients took them all, the node could not open its next log segment and would stop.

use anyhow::ensure;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::config::Config;

/// For the log, snapshots, other nodes and HTTP. Under a low limit, half of the files are reserved.
const RESERVED_FILES: u64 = 256;
const OPEN_FILES_MIN: u64 = 64;

/// Raises the limit as far as the system allows, and lowers `maxclients` if that is not enough, as Redis does.
///
/// # Errors
/// The limit is too low for a node.
pub fn make_room(config: &Config) -> anyhow::Result<()> {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let is_raised = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }).is_ok();
    let Some(limit) = (if is_raised { maximum } else { current }) else { return Ok(()) };
    let wanted = config.maxclients.get() as u64;
    let clients = clients_within(limit, wanted)?;
    if clients < wanted {
        let cure = cure(wanted);
        tracing::warn!(
            "maxclients is {clients} instead of {wanted}, because only {limit} files may be open: {cure}"
        );
        config.maxclients.set(clients as usize);
    }
    Ok(())
}

/// # Errors
/// The present limit does not allow this many clients.
pub fn check(wanted: u64) -> anyhow::Result<()> {
    let Some(limit) = getrlimit(Resource::Nofile).current else { return Ok(()) };
    let clients = clients_within(limit, wanted)?;
    ensure!(
        clients == wanted,
        "only {limit} files may be open, which allows {clients} clients: {}",
        cure(wanted)
    );
    Ok(())
}

fn clients_within(limit: u64, wanted: u64) -> anyhow::Result<u64> {
    ensure!(
        limit >= OPEN_FILES_MIN,
        "only {limit} files may be open, and a node needs at least {OPEN_FILES_MIN}: {}",
        cure(wanted)
    );
    Ok(wanted.min(limit - RESERVED_FILES.min(limit / 2)))
}

fn cure(clients: u64) -> String {
    let files = clients.saturating_add(RESERVED_FILES);
    format!("raise the limit with `ulimit -n {files}`, LimitNOFILE= of systemd or --ulimit nofile= of Docker")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_get_the_files_that_the_node_does_not_need() {
        for (limit, clients) in
            [(63, None), (64, Some(32)), (1024, Some(768)), (10_255, Some(9_999)), (10_256, Some(10_000))]
        {
            assert_eq!(clients_within(limit, 10_000).ok(), clients, "{limit}");
        }
    }
}
