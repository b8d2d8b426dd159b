//! Whether the jobs of each key were handled in the order of their ids.

use rivermark_types::EntryId;

/// The times only need to be comparable with each other.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyedJob<K> {
    pub key: K,
    pub id: EntryId,
    /// The job had certainly begun by then.
    pub begun_by: u64,
    /// The job was certainly unfinished before then.
    pub unfinished_until: u64,
}

/// Each job that began while an earlier one of its key was unfinished, as the pair of that one and itself.
pub fn overtakings<K: Ord>(jobs: &mut [KeyedJob<K>]) -> Vec<[&KeyedJob<K>; 2]> {
    jobs.sort_by(|one, other| (&one.key, one.id).cmp(&(&other.key, other.id)));
    let mut found = Vec::new();
    for of_key in jobs.chunk_by(|one, next| one.key == next.key) {
        let mut slowest = &of_key[0];
        for job in &of_key[1..] {
            if job.begun_by < slowest.unfinished_until {
                found.push([slowest, job]);
            }
            if job.unfinished_until > slowest.unfinished_until {
                slowest = job;
            }
        }
    }
    found
}
