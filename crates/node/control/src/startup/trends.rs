//! Scans often enough for states and charts to follow what happens, and saves them. A simulation does not run this.

use std::sync::Arc;
use std::time::Duration;

use rivermark_raft::offload;
use rivermark_server::process::disk;
use tokio::time::{Instant, sleep};

use crate::inspect::ChartCache;
use crate::node::Node;

const LOG_TARGET: &str = "rivermark_server::startup::trends";
const SCAN_EVERY: Duration = Duration::from_secs(10);
/// Changes before the first scan of a replica that has caught up are in no chart.
const SCAN_EVERY_WHILE_STARTING: Duration = Duration::from_millis(500);
const SAVE_SERIES_EVERY: Duration = Duration::from_secs(60);
/// Bounds what a node writes to about 1.5 MB a minute. With more series than this, each is saved less often.
const SERIES_PER_SAVE_MAX: usize = 200;

pub async fn follow(node: Arc<Node>, mut charts: Option<ChartCache>) {
    let mut saved = Instant::now();
    let mut series_saved = Instant::now();
    let mut pause = SCAN_EVERY_WHILE_STARTING;
    while node.lifetime.stopping.run_until_cancelled(sleep(pause)).await.is_some() {
        node.lifetime.stopping.run_until_cancelled(node.scanner.refresh_if_changed()).await;
        pause = if node.scanner.is_starting() { SCAN_EVERY_WHILE_STARTING } else { SCAN_EVERY };
        if saved.elapsed() >= SCAN_EVERY {
            saved = Instant::now();
            let saves_series = series_saved.elapsed() >= SAVE_SERIES_EVERY;
            if saves_series {
                series_saved = saved;
            }
            charts = save(&node, charts, if saves_series { SERIES_PER_SAVE_MAX } else { 0 }).await;
        }
    }
    for past in node.scanner.pasts().values() {
        past.lock().recording.touch_all();
    }
    save(&node, charts, usize::MAX).await;
}

/// Returns `charts`, unless it has failed. The cache accepts no writes after that.
async fn save(node: &Arc<Node>, charts: Option<ChartCache>, series_max: usize) -> Option<ChartCache> {
    let node = Arc::clone(node);
    let mut charts = charts?;
    let saving = offload(move || {
        if !node.disk.is_short() && !disk::is_full(&node.config.data_dir) {
            let result = charts.save(&node.scanner, &node.health_monitor.events, series_max);
            result
                .inspect_err(
                    |error| tracing::warn!(target: LOG_TARGET, %error, "cannot save charts and events"),
                )
                .ok()?;
        }
        Some(charts)
    });
    saving.await.ok()?
}
