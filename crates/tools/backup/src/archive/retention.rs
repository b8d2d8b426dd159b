//! Decides when a chain ends, and which files are deleted.

use std::collections::BTreeMap;

use rivermark_types::UnixMillis;

use super::format::Name;
use super::index::Index;

pub(super) const DAY_MS: u64 = 86_400_000;
const CHAINS_KEPT_DAYS: u32 = 2;
/// Reading one more file costs about as much as reading so many more bytes.
const FILE_COST_BYTES: u64 = 64 << 10;
const DELTAS_MAX: u64 = 10_000;

/// A chain that is being written.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ChainSize {
    pub full_copy_bytes: u64,
    pub deltas: u64,
    pub delta_bytes: u64,
    pub has_edits: bool,
    pub age_ms: u64,
}

/// A chain ends once its deltas take as long to restore as its full copy, unless both take next to no time. A cluster that changes also
/// gets a base each day, because later only bases are kept.
pub(super) fn needs_new_base(chain: ChainSize, bytes_min: u64) -> bool {
    chain.delta_bytes + chain.deltas * FILE_COST_BYTES > chain.full_copy_bytes.max(bytes_min)
        || chain.deltas >= DELTAS_MAX
        || (chain.has_edits && chain.age_ms >= DAY_MS)
}

/// Returns the files that may be deleted. `bases` has the times of the bases that are intact. A chain expires only if a later one
/// has such a base, so the last never does.
///
/// The files must be deleted in this order. What remains of a chain is then always its beginning.
pub(super) fn expired_files(
    index: &Index,
    bases: &BTreeMap<u32, UnixMillis>,
    now: UnixMillis,
    keep_days: u32,
) -> Vec<Name> {
    let is_older = |time: UnixMillis, days: u32| now.since_ms(time) > u64::from(days) * DAY_MS;
    let mut chains: Vec<u32> = index.0.keys().map(|name| name.sequence.chain).collect();
    chains.dedup();
    let mut expired = Vec::new();
    let mut last_day = None;
    for chain in chains {
        let Some((_, &end)) = bases.range(chain + 1..).next() else { break };
        if !is_older(end, keep_days.min(CHAINS_KEPT_DAYS)) {
            break;
        }
        let keeps_base = match bases.get(&chain) {
            Some(&time) if is_older(time, keep_days) => false,
            Some(time) => last_day.replace(time.get() / DAY_MS) != Some(time.get() / DAY_MS),
            // An operator may yet repair it from a copy.
            None => !is_older(end, keep_days),
        };
        let mut files: Vec<Name> =
            index.files_of(chain).filter(|name| !(keeps_base && name.sequence.is_base())).collect();
        files.sort_by_key(|name| (std::cmp::Reverse(name.sequence), name.part));
        expired.append(&mut files);
    }
    expired
}
