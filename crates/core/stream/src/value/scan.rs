//! One page of HSCAN, SSCAN or ZSCAN.

use rivermark_commands::value::MemberScan;
use rivermark_types::glob::{glob_matches, glob_steps};

use super::member::Item;

/// A scan returns a collection of this size at once, as in Redis.
const SCANNED_AT_ONCE_MAX: usize = 128;

/// A page ends early once its pattern may have taken this many [steps](glob_steps).
const MATCH_STEPS_MAX: usize = 1 << 26;

pub(super) fn page_size(length: usize, scan: &MemberScan) -> usize {
    if length <= SCANNED_AT_ONCE_MAX { length } else { scan.count.clamp(1, length as u64) as usize }
}

/// Takes members with their cursors and names, and returns the next cursor and the matches. Members with one cursor share a page.
pub(super) fn page<'a, T>(
    rest: impl Iterator<Item = (u64, Item<'a>, T)>,
    length: usize,
    scan: &MemberScan,
) -> (Option<u64>, Vec<T>) {
    let mut page = Vec::new();
    let mut steps = 0;
    let mut previous = None;
    for (seen, (cursor, name, member)) in rest.enumerate() {
        if (seen >= page_size(length, scan) || steps > MATCH_STEPS_MAX) && previous != Some(cursor) {
            return (Some(cursor), page);
        }
        if scan.pattern.as_ref().is_none_or(|it| glob_matches(it, &name)) {
            page.push(member);
        }
        steps += scan.pattern.as_ref().map_or(0, |it| glob_steps(it, &name));
        previous = Some(cursor);
    }
    (None, page)
}
