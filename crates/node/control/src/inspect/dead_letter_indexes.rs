//! Counts dead letters in this node's replicas, on copies of their streams and with a budget for each request.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use rivermark_commands::Blobs;
use rivermark_inspect::{CountRequest, DeadLetterCount, DeadLetterIndex, Failure};
use rivermark_raft::Replica;
use rivermark_stream::Machine;
use rivermark_types::{DatabaseIndex, StreamKey, UnixMillis};
use tokio::sync::Mutex;

use super::misses::with_misses;

/// About 80,000 small dead letters.
const BUDGET: u64 = 32 << 20;
/// Long enough for a daily check.
const UNUSED_MS_MAX: u64 = 25 * 3_600_000;

/// Each with the time of its last use.
type Indexes = BTreeMap<StreamKey, (DeadLetterIndex, UnixMillis)>;

#[derive(Default)]
pub(super) struct DeadLetterIndexes(Arc<Mutex<Indexes>>);

impl DeadLetterIndexes {
    /// A count is `None` if its stream cannot be read.
    pub async fn count(
        &self,
        replica: &Replica,
        requests: Vec<CountRequest>,
    ) -> Result<Vec<Option<DeadLetterCount>>, Failure> {
        // The copy is made under this lock, so that no index ever sees its stream go back in time.
        let indexes = Arc::clone(&self.0).lock_owned().await;
        let now = replica.now();
        let keys: BTreeSet<StreamKey> = requests.iter().filter_map(key_of).collect();
        let (copy, pinned) = replica.with_pinned(|machine: &Machine| machine.excerpt(keys.iter()));
        let counted =
            pinned.read(indexes, move |indexes, blobs| Ok(count(indexes, &copy, blobs, &requests, now)));
        let unavailable = |_| Failure::Unavailable("cannot count dead letters now: try again".to_owned());
        counted.await.map(|(_, counts)| counts).map_err(unavailable)
    }
}

fn key_of(request: &CountRequest) -> Option<StreamKey> {
    Some(StreamKey::new(DatabaseIndex::new(request.db)?, request.dead_letter.0.clone()))
}

fn count(
    indexes: &mut Indexes,
    machine: &Machine,
    blobs: &dyn Blobs,
    requests: &[CountRequest],
    now: UnixMillis,
) -> Vec<Option<DeadLetterCount>> {
    indexes.retain(|_, (_, used)| now.since_ms(*used) < UNUSED_MS_MAX);
    let mut budget = BUDGET;
    let count = |request| {
        let key = key_of(request)?;
        let (mut index, _) = indexes.remove(&key).unwrap_or_default();
        let (count, missed) = with_misses(blobs, |blobs| {
            let view = machine.view_of(&key, now, blobs)?;
            index.update(view, &mut budget);
            Some(index.count(view, request, &mut budget))
        });
        if count.is_some() && missed.is_empty() {
            indexes.insert(key, (index, now));
        }
        missed.is_empty().then(|| count.unwrap_or_default())
    };
    requests.iter().map(count).collect()
}
