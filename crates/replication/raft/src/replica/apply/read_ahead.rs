//! Reads the payloads of committed log entries when their turn to be applied comes.
//!
//! The engine passes on committed entries without their payloads, except at its start. They are read a MiB at a time, so that a
//! backlog stays on the disk. The engine purges no log entry before it is applied.

use std::io;

use openraft::RaftLogReader;

use crate::codec::is_placeholder;
use crate::type_config::{Entry, TypeConfig};

/// The entries that have been read and not yet asked for.
#[derive(Default)]
pub(super) struct ReadAhead(std::vec::IntoIter<Entry>);

impl ReadAhead {
    /// Returns the entry with its payload. `following` is the number of committed entries after it, which the same read may fetch.
    pub(super) async fn complete(
        &mut self,
        entry: Entry,
        following: usize,
        log: &mut impl RaftLogReader<TypeConfig>,
    ) -> io::Result<Entry> {
        if !is_placeholder(&entry) {
            return Ok(entry);
        }
        let id = entry.log_id;
        if self.0.as_slice().last().is_none_or(|last| last.log_id.index < id.index) {
            let end = id.index + 1 + following as u64;
            self.0 = log.limited_get_log_entries(id.index, end).await?.into_iter();
        }
        // A replica that is being stopped may lose its log first.
        let found = self.0.find(|it| it.log_id == id);
        found.ok_or_else(|| io::Error::other(format!("the committed entry {id} is no longer in the log")))
    }
}

#[cfg(test)]
mod tests;
