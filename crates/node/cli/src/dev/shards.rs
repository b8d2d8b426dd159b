//! The number of shards of `rivermark dev`: changes it, and tells the user when a program needs another.

use std::process::Stdio;
use std::time::Duration;

use anyhow::ensure;
use rivermark_config::local;
use rivermark_input::ConnectionArguments;
use rivermark_inspect::status::{ClusterStatus, Kind};
use rivermark_output::say_err;
use tokio::process::Command;

use super::directory::DataDirectory;
use crate::admin::endpoint;
use crate::client::Client;
use crate::operate::rpc;

const HINT_POLL: Duration = Duration::from_secs(2);

/// Reshards if `wanted` is not the number that was last given. Returns the number that the cluster then has.
pub(super) async fn settle(
    nodes: &[ConnectionArguments],
    directory: &mut DataDirectory,
    wanted: Option<u32>,
) -> Option<usize> {
    let changed = wanted.filter(|wanted| Some(*wanted) != directory.given_shards());
    if let Some(count) = changed {
        say_err!("resharding the cluster for --shards {count}");
        if let Err(error) = reshard(&nodes[0], count).await.and_then(|()| directory.set_shards(count)) {
            say_err!(
                "--shards {count} was not applied, because `rivermark cluster reshard {count}` has failed: {error:#}"
            );
        }
    }
    let status = status(nodes).await?;
    let count =
        status.shards.iter().filter(|shard| shard.slots.starts_with(|c: char| c.is_ascii_digit())).count();
    if let Some(wanted) = wanted.filter(|wanted| changed.is_none() && *wanted as usize != count) {
        say_err!(
            "the cluster was resharded since --shards {wanted} was given: `rivermark cluster reshard {wanted}` changes it back"
        );
    }
    Some(count)
}

/// Runs the subcommand as a process, because its progress must stay out of this one's standard output.
async fn reshard(node: &ConnectionArguments, count: u32) -> anyhow::Result<()> {
    let mut command = Command::from(local::own_executable()?);
    command.args(["cluster", "reshard", &count.to_string()]);
    command.arg("--address").args(&node.address).arg("--config").args(&node.config);
    command.kill_on_drop(true).stdout(std::io::stderr()).stderr(Stdio::piped());
    let output = command.spawn()?.wait_with_output().await?;
    let reason = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{}", reason.trim().trim_start_matches("rivermark: "));
    Ok(())
}

/// Prints the hint about CROSSSLOT each time that it appears, because a job queue may hide the error. Never returns.
pub(super) async fn report_crossings(nodes: &[ConnectionArguments]) {
    let mut is_shown = false;
    loop {
        tokio::time::sleep(HINT_POLL).await;
        let Some(status) = status(nodes).await else { continue };
        let hint = status.hints.iter().find(|hint| hint.kind == Kind::Crossslot.name());
        if let Some(hint) = hint.filter(|_| !is_shown) {
            say_err!("hint: {}; {}", hint.what, hint.advice);
        }
        is_shown = hint.is_some();
    }
}

/// From the first node that answers.
async fn status(nodes: &[ConnectionArguments]) -> Option<ClusterStatus> {
    for node in nodes {
        if let Ok(client) = Client::open(node, endpoint).await
            && let Ok(status) = rpc::status(&client).await
        {
            return Some(status);
        }
    }
    None
}
