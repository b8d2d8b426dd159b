//! The only thread that writes. Its strict order of steps lets sled's files survive a power cut.

use std::sync::{Arc, mpsc};

use super::Change;
use super::error::CacheError;
use super::marker::{Marker, MarkerFile};
use super::trusted::Database;

/// How many requests can share a flush.
const REQUESTS_PER_BATCH_MAX: usize = 64;

/// The changes of one caller, which waits for the reply.
pub(super) struct Request {
    pub(super) changes: Vec<Change>,
    pub(super) reply: mpsc::SyncSender<Result<(), CacheError>>,
}

pub(super) struct Writer {
    database: Database,
    marker: MarkerFile,
    requests: mpsc::Receiver<Request>,
    last_batch: u64,
    /// The first failure. After it, the state of the files is unknown.
    failure: Option<Arc<CacheError>>,
}

impl Writer {
    pub(super) fn new(database: Database, marker: MarkerFile, requests: mpsc::Receiver<Request>) -> Self {
        let last_batch = database.batch();
        Self { database, marker, requests, last_batch, failure: None }
    }

    /// Runs until the cache is dropped.
    pub(super) fn run(mut self) {
        while let Ok(first) = self.requests.recv() {
            let mut waiting = vec![first];
            waiting.extend(self.requests.try_iter().take(REQUESTS_PER_BATCH_MAX - 1));
            let changes: Vec<Change> =
                waiting.iter_mut().flat_map(|request| std::mem::take(&mut request.changes)).collect();
            if self.failure.is_none()
                && let Err(error) = self.write(&changes)
            {
                tracing::warn!(%error, "cache write failed; the on-disk cache is read-only until the next start");
                self.failure = Some(Arc::new(error));
            }
            for request in waiting {
                let outcome = match &self.failure {
                    None => Ok(()),
                    Some(failure) => Err(CacheError::Stopped(Arc::clone(failure))),
                };
                // The caller may have given up waiting.
                let _ = request.reply.send(outcome);
            }
        }
    }

    fn write(&mut self, changes: &[Change]) -> Result<(), CacheError> {
        let batch = self.last_batch + 1;
        self.database.write(changes, batch)?;
        // The marker must follow the data: if it came first, it could name a batch that was never written.
        self.marker.write(Marker::Valid { batch })?;
        self.last_batch = batch;
        Ok(())
    }
}
