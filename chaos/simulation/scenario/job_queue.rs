//! Merges queues that have BullMQ's keys after they were deleted, while a producer adds jobs to them.
//!
//! No new job may get the id of a restored one, and the merge must report truly what has become of the old jobs.

use std::time::Duration;

use rivermark_backup::{InMemoryBackup, QueueResult};
use rivermark_tests::Reply;
use tokio::time::sleep;

use super::ScenarioResult;
use super::client::{RETRY_PAUSE, retry};
use super::standby::integer;
use crate::operator::operator;

const QUEUES: usize = 8;
const OLD_JOBS: usize = 4;
/// The producer of a queue begins within this time, which is about that of a merge.
const DELAY_MS_MAX: u64 = 300;

pub(super) async fn merge_while_jobs_are_added(nodes: u64, cluster_id: u128) -> ScenarioResult {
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
        match InMemoryBackup::take(operator(cluster_id, nodes)).await {
            Ok(backup) => break backup,
            Err(_) => sleep(RETRY_PAUSE).await,
        }
    };
    for (number, queue) in queues.iter().enumerate() {
        queue.delete().await;
        // The first pattern selects only the data of jobs.
        let pattern = format!("{}:{}", queue.name, if number == 0 { "[0-9]*" } else { "*" });
        let produce = async {
            sleep(Duration::from_millis(rand::random_range(0..DELAY_MS_MAX))).await;
            queue.add("new").await
        };
        let (merged, added) =
            tokio::join!(backup.merge_queues(operator(cluster_id, nodes), &pattern), produce);
        added?;
        let result = match merged {
            Ok(results) => *results.first().ok_or_else(|| format!("a merge has not found {}", queue.name))?,
            Err(error) if number == 0 && error.to_string().contains("without its counter") => {
                QueueResult::LeftOut
            }
            Err(error) => return Err(format!("cannot merge {pattern}: {error:#}")),
        };
        queue.check(result).await?;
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
    async fn add(&self, data: &str) -> ScenarioResult<String> {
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

    async fn check(&self, result: QueueResult) -> ScenarioResult {
        let waiting = retry(1, &["LRANGE", &self.key("wait"), "0", "-1"]).await;
        let waiting: Vec<String> = waiting.items().iter().filter_map(Reply::text).collect();
        for id in &self.old_ids {
            let has_data = self.is_old(id).await;
            let is_true = match result {
                QueueResult::Whole => has_data && waiting.contains(id),
                QueueResult::LeftOut => !has_data,
                QueueResult::Incomplete => !waiting.contains(id),
            };
            if !is_true {
                return Err(format!(
                    "a merge has reported {} as {result:?}, but the data of job {id} is back: {has_data}, and {waiting:?} wait",
                    self.name
                ));
            }
        }
        Ok(())
    }

    async fn delete(&self) {
        let keys = retry(1, &["KEYS", &self.key("*")]).await;
        for key in keys.items().iter().filter_map(Reply::text) {
            retry(1, &["DEL", &key]).await;
        }
    }
}
