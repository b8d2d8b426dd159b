//! Lets the readers of a stream share their queries. An entry wakes all that are blocked on it, and most of them then send the same
//! XREAD.
//!
//! A reader may join a query only before that is sent. An earlier one could miss a write that was acknowledged before the reader began.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Shared, WeakShared};
use parking_lot::Mutex;
use rivermark_commands::query::XRead;
use rivermark_commands::{Outcome, Query};
use rivermark_protocol::ReplyError;
use rivermark_raft::mutants::{self, Mutant};
use rivermark_types::StreamKey;

use super::Shards;

/// How many different reads of one stream may wait for others to join. Each new read is compared with them.
const READS_PER_KEY_MAX: usize = 16;

type Reading = BoxFuture<'static, Result<Outcome, ReplyError>>;
type Unsent = (XRead, WeakShared<Reading>);

/// The reads that have not been sent yet, by their first key.
#[derive(Default)]
pub(super) struct SharedReads(Mutex<BTreeMap<StreamKey, Vec<Unsent>>>);

/// Others can join the read until this is dropped.
struct Joinable {
    shards: Arc<Shards>,
    read: XRead,
}

impl Drop for Joinable {
    fn drop(&mut self) {
        let (mut unsent, (key, _)) = (self.shards.shared_reads.0.lock(), &self.read.streams[0]);
        let Some(reads) = unsent.get_mut(key) else { return };
        reads.retain(|(read, _)| *read != self.read);
        if reads.is_empty() {
            unsent.remove(key);
        }
    }
}

impl Shards {
    /// Like [`Self::query`]. The query goes on for as long as any of its readers waits for it.
    pub fn shared_read(self: &Arc<Self>, read: &XRead) -> Shared<Reading> {
        let mut unsent = self.shared_reads.0.lock();
        let reads = unsent.entry(read.streams[0].0.clone()).or_default();
        if let Some(same) = reads.iter().find(|(other, _)| other == read).and_then(|(_, it)| it.upgrade()) {
            return same;
        }
        let (shards, query) = (Arc::clone(self), Query::XRead(read.clone()));
        let joinable = Joinable { shards: Arc::clone(self), read: read.clone() };
        let reading = async move {
            // The other tasks that are ready run first. A plain yield would end when the next reader polls this.
            let _ = tokio::spawn(tokio::task::yield_now()).await;
            let _late = mutants::is_on(Mutant::JoinSentRead).then_some(joinable);
            shards.query(query).await
        };
        let reading = reading.boxed().shared();
        if reads.len() < READS_PER_KEY_MAX {
            reads.extend(reading.downgrade().map(|weak| (read.clone(), weak)));
        }
        reading
    }
}
