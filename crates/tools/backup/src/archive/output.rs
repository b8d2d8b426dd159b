//! Writes the files of an archive, and waits for as long as the store fails.

use std::cell::RefCell;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use rivermark_commands::codec::WireValue;
use rivermark_output::{say, say_err};
use rivermark_raft::offload;
use tokio::time::sleep;

use super::format::{Name, Part, Sequence};
use super::store::Store;
use crate::frame::Compressor;

/// Before compression. A part is written by one request, and read whole.
const PART_BYTES_TARGET: usize = 4 << 20;
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, thiserror::Error)]
#[error("another process has written {0}")]
pub(super) struct Conflict(Name);

pub(super) struct Output {
    store: Arc<dyn Store>,
    may_delete: bool,
    /// Why the last attempt to create a file has failed. Empty if it has succeeded.
    pub problem: RefCell<String>,
}

impl Output {
    pub fn new(store: Arc<dyn Store>, may_delete: bool) -> Self {
        Self { store, may_delete, problem: RefCell::default() }
    }

    pub async fn with_store<T: Send + 'static>(
        &self,
        work: impl FnOnce(&dyn Store) -> anyhow::Result<T> + Send + 'static,
    ) -> anyhow::Result<T> {
        let store = Arc::clone(&self.store);
        offload(move || work(&*store)).await?
    }

    /// Creates a file, and retries after a failure. A failed attempt may have created the file, or may yet do so. So only the same
    /// contents are tried again.
    pub async fn create(&self, name: Name, contents: Bytes) -> Result<(), Conflict> {
        loop {
            let contents = contents.clone();
            match self.with_store(move |store| create_or_compare(store, name, &contents)).await {
                Ok(is_ours) => {
                    if !self.problem.take().is_empty() {
                        say!("files can be written again");
                    }
                    return if is_ours { Ok(()) } else { Err(Conflict(name)) };
                }
                Err(error) => {
                    let problem = format!("cannot write to the archive: {error:#}");
                    if self.problem.replace(problem.clone()) != problem {
                        say_err!("retrying: {problem}");
                    }
                }
            }
            sleep(RETRY_INTERVAL).await;
        }
    }

    /// Compresses encoded values into a file of their own.
    pub async fn create_part(&self, sequence: Sequence, encoded: Vec<u8>) -> anyhow::Result<Part> {
        let compressed = compress(encoded).await?;
        let part = Part::of(rand::random(), &compressed);
        self.create(part.name_in(sequence), compressed).await?;
        Ok(part)
    }
}

/// Returns whether the file has these contents.
fn create_or_compare(store: &dyn Store, name: Name, contents: &Bytes) -> anyhow::Result<bool> {
    let name = name.to_string();
    let Err(error) = store.create(&name, contents) else { return Ok(true) };
    match store.read(&name, contents.len() as u64 + 1) {
        Ok(Some(found)) => Ok(found == contents),
        _ => Err(error),
    }
}

pub(super) async fn compress(encoded: Vec<u8>) -> anyhow::Result<Bytes> {
    Ok(offload(move || Compressor::new()?.compress(&encoded)).await??)
}

/// The records of a point or a full copy so far. A clone marks a place to return to.
#[derive(Clone)]
pub(super) struct Records<'a> {
    output: &'a Output,
    sequence: Sequence,
    pub parts: Vec<Part>,
    /// What is in no part yet.
    pub rest: Vec<u8>,
}

impl<'a> Records<'a> {
    pub fn new(output: &'a Output, sequence: Sequence) -> Self {
        Self { output, sequence, parts: Vec::new(), rest: Vec::new() }
    }

    pub fn is_empty(&self) -> bool {
        self.parts.is_empty() && self.rest.is_empty()
    }

    pub async fn push(&mut self, record: &impl WireValue) -> anyhow::Result<()> {
        record.encode(&mut self.rest);
        if self.rest.len() >= PART_BYTES_TARGET { self.flush().await } else { Ok(()) }
    }

    pub async fn flush(&mut self) -> anyhow::Result<()> {
        if !self.rest.is_empty() {
            self.parts.push(self.output.create_part(self.sequence, std::mem::take(&mut self.rest)).await?);
        }
        Ok(())
    }

    /// Deletes the parts after the first `kept`, so that attempts which keep failing do not fill the store.
    pub async fn discard_after(self, kept: usize) {
        let names: Vec<_> =
            self.parts[kept..].iter().map(|part| part.name_in(self.sequence).to_string()).collect();
        if self.output.may_delete && !names.is_empty() {
            // Retention deletes what is left.
            let _ = self
                .output
                .with_store(move |store| names.iter().try_for_each(|name| store.delete(name)))
                .await;
        }
    }
}
