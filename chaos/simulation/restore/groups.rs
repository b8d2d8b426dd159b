//! Merges a stream whose new group has read on, with `--groups deliver`, and a string, while faults are injected.
//!
//! The group must get each saved job, and none that it has finished. Once all is consumed, a repeated merge must add nothing.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use rivermark_stream::Machine;
use rivermark_tests::Reply;
use rivermark_types::versions::RECORDED_MERGES;

use super::{BackupFile, Restorer, dump};
use crate::calls::integer;
use crate::world::note;

pub(super) const STREAM: &str = "{join}stream";
pub(super) const TOKEN: &str = "{join}token";
const JOBS: usize = 8;

impl Restorer {
    pub(super) async fn add_stream_and_token(self) {
        self.create_group(STREAM).await;
        for job in 0..JOBS {
            self.ask_any(&["XADD", STREAM, "IDMP", "old", &job.to_string(), "*", "job", "old"]).await;
        }
        self.ask_any(&["SET", TOKEN, "unused"]).await;
    }

    /// # Errors
    /// A job is missing or doubled, or the merge does not finish in the repaired cluster.
    pub(super) async fn deliver_and_check(
        self,
        file: &BackupFile,
        contents: &Machine,
        prefix: &str,
        is_over: impl Fn() -> bool,
    ) -> Result<()> {
        let is_saved = [STREAM, TOKEN].iter().all(|name| dump(contents, name).is_some());
        if !is_saved || !self.has_version(RECORDED_MERGES).await {
            return Ok(());
        }
        let [stream, token] = [STREAM, TOKEN].map(|name| format!("{prefix}{name}"));
        note(format!("deliver the jobs of {stream}"));
        self.create_group(&stream).await;
        // The clocks of nodes differ, so `*` could be below the ids in the backup.
        while integer(&self.ask_any(&["XLEN", &stream]).await) < 2 {
            self.ask_any(&["XADD", &stream, "9000000000000-*", "job", "new"]).await;
        }
        let finished = self.finish_jobs(&stream).await;
        let options = ["--merge", "--groups", "deliver", "--into", prefix];
        self.merge_until_done(file, &[STREAM, TOKEN], &options, &is_over).await?;
        let delivered = self.finish_jobs(&stream).await;
        let saved = ids(&self.ask_any(&["XRANGE", &stream, "-", "(9000000000000-0"]).await);
        ensure!(
            saved.len() >= JOBS && saved.is_subset(&delivered) && delivered.is_disjoint(&finished),
            "after a merge of {saved:?}, the group of {stream} has got {delivered:?}, and had finished {finished:?}"
        );
        ensure!(self.ask_any(&["GET", &token]).await.text().is_some(), "a merge has not put {token} back");
        self.ask_any(&["XTRIM", &stream, "MINID", "9000000000000"]).await;
        self.ask_any(&["DEL", &token]).await;
        self.merge_until_done(file, &[STREAM, TOKEN], &options, &is_over).await?;
        let again = ids(&self.ask_any(&["XRANGE", &stream, "-", "(9000000000000-0"]).await);
        let has_token = self.ask_any(&["GET", &token]).await.text().is_some();
        ensure!(
            again.is_empty() && !has_token,
            "a repeated merge has put {again:?} of {stream}, or {token}, back"
        );
        Ok(())
    }

    /// Returns the ids of the jobs. Replies may be lost, so the pending entries show what was delivered.
    async fn finish_jobs(self, stream: &str) -> BTreeSet<String> {
        let read = ["XREADGROUP", "GROUP", "g", "worker", "COUNT", "3", "STREAMS", stream, ">"];
        while !self.ask_any(&read).await.is_null() {}
        let pending = ids(&self.ask_any(&["XPENDING", stream, "g", "-", "+", "1000"]).await);
        for id in &pending {
            self.ask_any(&["XACK", stream, "g", id]).await;
        }
        pending
    }
}

fn ids(rows: &Reply) -> BTreeSet<String> {
    rows.items().iter().filter_map(|row| row.items().first()?.text()).collect()
}
