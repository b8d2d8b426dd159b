//! Whoever points a node at the folder of a Redis expects to find their streams. An empty cluster would look like lost data.

use std::path::Path;

use anyhow::bail;
use rivermark_server::process::data_lock;

const FILES_OF_REDIS: [&str; 3] = ["dump.rdb", "appendonlydir", "appendonly.aof"];
/// `rivermark dev` has a folder for each node.
const FIRST_DEV_NODE: &str = "node-1";

/// # Errors
/// The folder has files of Redis, and no node has used it before.
pub fn refuse(folder: &Path) -> anyhow::Result<()> {
    let has = |name: &&str| folder.join(name).exists();
    match FILES_OF_REDIS.into_iter().find(has) {
        Some(name) if ![data_lock::FILE, FIRST_DEV_NODE].iter().any(has) => bail!(
            "{} holds {name}, which is data of Redis, and a node does not load that. Choose another --data-dir, and copy \
             the streams with `rivermark import redis://HOST:PORT` or `rivermark import dump.rdb`",
            folder.display()
        ),
        _ => Ok(()),
    }
}
