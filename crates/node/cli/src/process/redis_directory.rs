//! Refuses to start in a Redis data directory. The user would expect to find their streams, and an empty cluster would
//! look like data loss.

use std::path::Path;

use anyhow::bail;
use rivermark_server::process::data_lock;

const REDIS_FILES: [&str; 3] = ["dump.rdb", "appendonlydir", "appendonly.aof"];
/// `rivermark dev` has a directory for each node.
const FIRST_DEV_NODE: &str = "node-1";

/// # Errors
/// The directory contains Redis files, and no node has used it before.
pub fn refuse(directory: &Path) -> anyhow::Result<()> {
    let has = |name: &&str| directory.join(name).exists();
    match REDIS_FILES.into_iter().find(has) {
        Some(name) if ![data_lock::FILE, FIRST_DEV_NODE].iter().any(has) => bail!(
            "{} contains Redis data ({name}), which Rivermark does not load. Choose another --data-dir, and copy the \
             streams with `rivermark import redis://HOST:PORT` or `rivermark import dump.rdb`",
            directory.display()
        ),
        _ => Ok(()),
    }
}
