//! Merges queues that have BullMQ's keys after they were deleted, while a producer adds jobs to them.
//!
//! No new job may get the id of a restored one, and no job may be missing from its list. A queue is restored whole, or is
//! reported as left out and gets no old job. Some merges are killed and repeated, and a worker takes a job in
//! between, which must not be queued again. Nor must any job once workers have finished them all.

use std::time::Duration;

use rivermark_backup::InMemoryBackup;
use rivermark_tests::Reply;
use rivermark_types::versions::RECORDED_MERGES;
use tokio::time::{sleep, timeout};

use super::{BackupFile, Restorer};
use crate::calls::{RETRY_PAUSE, integer, retry};
use crate::operator::operator;

const QUEUES: usize = 8;
const OLD_JOBS: usize = 4;
/// A producer begins, and a merge is killed, within this time, which is about that of a merge.
const DELAY_MS_MAX: u64 = 300;
/// How the command reports that it has not restored a queue.
const LEFT_OUT: &str = "left out 1 queue";

/// Runs in the repaired cluster, because the producer cannot repeat its commands safely.
pub async fn merge_while_jobs_are_added(restorer: Restorer) -> Result<(), String> {
    let mut queues = Vec::new();
    for number in 0..QUEUES {
        let mut queue = Queue { name: format!("bull:{{{number}}}"), old_ids: Vec::new() };
        for _ in 0..OLD_JOBS {
            let id = queue.add("old").await?;
            queue.old_ids.push(id);
        }
        queues.push(queue);
    }
    let backup = loop {
        match InMemoryBackup::take(operator(restorer.cluster_id, restorer.nodes), 0).await {
            Ok(backup) => break backup,
            Err(_) => sleep(RETRY_PAUSE).await,
        }
    };
    let file = BackupFile::of(&backup).map_err(|error| format!("{error:#}"))?;
    let delay = || Duration::from_millis(rand::random_range(0..DELAY_MS_MAX));
    for (number, queue) in queues.iter().enumerate() {
        queue.delete().await;
        let pattern = queue.key("*");
        let merge = async || restorer.run_on(&file, &[&pattern], &["--merge"]).await;
        let may_be_killed = number % 2 == 0;
        let merge_twice = async {
            if may_be_killed {
                if let Ok(merged) = timeout(delay(), merge()).await {
                    return merged;
                }
                retry(1, &["LMOVE", &queue.key("wait"), &queue.key("taken"), "RIGHT", "LEFT"]).await;
            }
            merge().await
        };
        let produce = async {
            sleep(delay()).await;
            queue.add("new").await
        };
        let (merged, added) = tokio::join!(merge_twice, produce);
        let is_left_out = match merged {
            Ok(()) => false,
            Err(error) if error.to_string() == LEFT_OUT => true,
            Err(error) => return Err(format!("cannot merge {pattern}: {error:#}")),
        };
        // A merge that was killed at its very end has restored the queue that the next one leaves out.
        let is_restored = !is_left_out || (may_be_killed && queue.is_old(&queue.old_ids[0]).await);
        queue.check(is_restored, &added?).await?;
        if is_restored && restorer.has_version(RECORDED_MERGES).await {
            queue.delete().await;
            merge().await.map_err(|error| format!("cannot merge {pattern} again: {error:#}"))?;
            if !queue.ids_in("wait").await.is_empty() {
                return Err(format!("a repeated merge has put the finished jobs of {pattern} back"));
            }
        }
        for _ in 0..OLD_JOBS {
            queue.add("new").await?;
        }
        queue.delete().await;
    }
    Ok(())
}

struct Queue {
    name: String,
    old_ids: Vec<String>,
}

impl Queue {
    fn key(&self, last_part: &str) -> String {
        format!("{}:{last_part}", self.name)
    }

    /// Returns the id of the job.
    async fn add(&self, data: &str) -> Result<String, String> {
        let id = integer(&retry(1, &["INCR", &self.key("id")]).await).to_string();
        if self.is_old(&id).await {
            return Err(format!("a new job would overwrite the restored job {}", self.key(&id)));
        }
        retry(1, &["HSET", &self.key(&id), "data", data]).await;
        retry(1, &["LPUSH", &self.key("wait"), &id]).await;
        retry(1, &["HSET", &self.key("meta"), "version", "1"]).await;
        retry(1, &["XADD", &self.key("events"), "*", "event", "added"]).await;
        Ok(id)
    }

    async fn is_old(&self, id: &str) -> bool {
        retry(1, &["HGET", &self.key(id), "data"]).await.text().as_deref() == Some("old")
    }

    async fn ids_in(&self, list: &str) -> Vec<String> {
        retry(1, &["LRANGE", &self.key(list), "0", "-1"])
            .await
            .items()
            .iter()
            .filter_map(Reply::text)
            .collect()
    }

    async fn check(&self, is_restored: bool, new_id: &String) -> Result<(), String> {
        let waiting = self.ids_in("wait").await;
        let taken = self.ids_in("taken").await;
        let mut expected = vec![new_id];
        for id in &self.old_ids {
            if self.is_old(id).await != is_restored {
                return Err(format!(
                    "job {} contradicts the report, in which restored is {is_restored}",
                    self.key(id)
                ));
            }
            if is_restored {
                expected.push(id);
            }
        }
        if !expected.iter().all(|id| waiting.contains(id) != taken.contains(id)) {
            return Err(format!(
                "after a merge, {} has {waiting:?}, and {taken:?} were taken of {expected:?}",
                self.key("wait")
            ));
        }
        Ok(())
    }

    async fn delete(&self) {
        let keys = retry(1, &["KEYS", &format!("*{}", self.key("*"))]).await;
        for key in keys.items().iter().filter_map(Reply::text) {
            retry(1, &["DEL", &key]).await;
        }
    }
}
