//! Reloads `requirepass-file` and `requirepass-second-file` while the node runs, and reports passwords that look like mistakes.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use rivermark_raft::offload;
use tokio::signal::unix::Signal;

use crate::node::Node;

const LOG_TARGET: &str = "rivermark_server::node::password_files";
const INTERVAL: Duration = Duration::from_secs(1);

/// Runs until the node stops.
pub async fn follow(node: Arc<Node>, mut hangups: Signal) {
    let Node { config, health_monitor, lifetime, .. } = &*node;
    let mut last_warnings = config.password_warnings();
    log_warnings(&last_warnings);
    if [&config.requirepass_file, &config.requirepass_second_file]
        .iter()
        .all(|file| file.as_os_str().is_empty())
    {
        return;
    }
    // CONFIG SET changes the setting too, and only a change of the file may undo that.
    let mut last_read = config.requirepass.get();
    let mut last_error = None;
    let rounds = async {
        loop {
            let _ = tokio::time::timeout(INTERVAL, hangups.recv()).await;
            let files = Arc::clone(config);
            // An operator moves a password from the second file to the first, so in this order it is in at least one.
            let read =
                move || (files.read_second_password(), files.read_password(), files.password_warnings());
            let Ok((second, first, warnings)) = offload(read).await else { return };
            let before = config.passwords();
            let error = match (first, second) {
                (Ok(first), second) => {
                    if let Some(first) = first.filter(|first| *first != last_read) {
                        config.requirepass.set(first.clone());
                        last_read = first;
                    }
                    second.map(|second| config.second_password.set(second)).err()
                }
                // Clients may already use the second password, which the first file was meant to take over.
                (Err(error), _) => Some(error),
            };
            if config.passwords() != before {
                node.access.adopt_passwords();
                tracing::info!(target: LOG_TARGET, passwords = config.passwords().len(), "reloaded the password files");
            }
            if warnings != last_warnings {
                log_warnings(&warnings);
            }
            health_monitor.has_suspicious_password.store(!warnings.is_empty(), Ordering::Relaxed);
            last_warnings = warnings;
            let error = error.map(|error| format!("{error:#}"));
            if error.is_some() && error != last_error {
                tracing::error!(target: LOG_TARGET, error, "failed to reload a password file; keeping the previous passwords");
            }
            // A file is blank for a moment while it is overwritten.
            health_monitor
                .has_unusable_password_file
                .store(error.is_some() && last_error.is_some(), Ordering::Relaxed);
            last_error = error;
        }
    };
    lifetime.stopping.run_until_cancelled(rounds).await;
}

fn log_warnings(warnings: &[String]) {
    for warning in warnings {
        tracing::warn!(target: LOG_TARGET, "{warning}");
    }
}
