//! `rivermark fork` turns copies of a cluster's data directories into a separate cluster.

use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use rivermark_cluster::fork_id;
use rivermark_fs::OsFileSystem;
use rivermark_output::say;
use rivermark_server::process::data_lock::DataLock;
use rivermark_store::{ClusterId, NodeIdentity};

/// Changes no directory unless all of them can be forked.
///
/// # Errors
/// A directory is in use, is not a member's data directory, or cannot be written.
pub fn run(name: &str, directories: &[PathBuf]) -> anyhow::Result<()> {
    let open =
        |directory: &PathBuf| open(directory).with_context(|| format!("cannot fork {}", directory.display()));
    let copies: Vec<_> = directories.iter().map(open).collect::<Result<_, _>>()?;
    let forks: Vec<u128> = copies.iter().map(|(_, _, parent)| fork_id(parent.get(), name)).collect();
    if let Some(other) = forks.iter().position(|fork| *fork != forks[0]) {
        bail!(
            "{} and {} belong to different clusters",
            directories[0].display(),
            directories[other].display()
        );
    }
    let fork = ClusterId::new(forks[0]);
    for (directory, (_lock, mut identity, parent)) in directories.iter().zip(copies) {
        let node = identity.node;
        let path = directory.display();
        if parent == fork {
            say!(
                "{path}: node {node} already belongs to cluster {fork}. For a copy of that cluster, choose another --name"
            );
            continue;
        }
        identity.fork(&OsFileSystem, directory, fork).with_context(|| format!("cannot fork {path}"))?;
        say!("{path}: node {node} now belongs to cluster {fork}, a fork of {parent}");
    }
    Ok(())
}

fn open(directory: &Path) -> anyhow::Result<(DataLock, NodeIdentity, ClusterId)> {
    let read = || {
        let identity = NodeIdentity::read(&OsFileSystem, directory)?;
        identity.context("it is not a node's data directory: specify a copy of a data-dir")
    };
    // Taking the lock would create a directory that does not exist.
    read()?;
    let lock = DataLock::take(directory).context("its node must be stopped")?;
    let identity = read()?;
    let cluster = identity.cluster.context("its node has never joined a cluster, so it has no data")?;
    Ok((lock, identity, cluster))
}
