//! Compares the roots of two snapshots of one machine.

use rivermark_types::{BlobId, Roots};

pub(super) struct Difference {
    /// The roots that are gone. Only they and their blocks can have died, apart from blobs that were made since.
    pub removed: Roots,
    /// The roots that may have such a blob: the new ones, and those that may share a block with a removed one.
    pub current: Roots,
}

/// Sorts the roots. Provisional roots count like the others.
pub(super) fn sorted(mut roots: Roots) -> Roots {
    for provisional in std::mem::take(&mut roots.provisional) {
        roots.tails.extend(provisional.tails);
        roots.sections.extend(provisional.sections);
    }
    roots.tails.sort_unstable();
    roots.tails.dedup();
    roots.sections.sort_unstable_by_key(|section| section.blob);
    roots.sections.dedup();
    roots
}

impl Difference {
    /// Compares two sets of roots. Both must be [`sorted`].
    pub fn between(previous: &Roots, roots: &Roots) -> Self {
        let removed = apart(previous, roots, |_, _| false);
        let tails = removed.tails.iter().map(|tail| (tail.id, tail.id));
        let ranges = tails.chain(removed.sections.iter().map(|section| (section.lowest, section.highest)));
        let mut shared: Vec<_> = ranges.filter(|(lowest, _)| *lowest <= roots.shared_upto).collect();
        shared.sort_unstable();
        // Each range now ends where the furthest of those up to it ends.
        let mut furthest = BlobId::default();
        for (_, highest) in &mut shared {
            furthest = furthest.max(roots.shared_upto.min(*highest));
            *highest = furthest;
        }
        let may_share = |lowest, highest| {
            shared[..shared.partition_point(|range| range.0 <= highest)]
                .last()
                .is_some_and(|range| range.1 >= lowest)
        };
        Self { current: apart(roots, previous, may_share), removed }
    }
}

/// The roots of `own` that `other` lacks, or whose range of ids is wanted all the same.
fn apart(own: &Roots, other: &Roots, is_wanted: impl Fn(BlobId, BlobId) -> bool) -> Roots {
    let tails = own
        .tails
        .iter()
        .filter(|tail| other.tails.binary_search(tail).is_err() || is_wanted(tail.id, tail.id));
    let sections = own.sections.iter().filter(|section| {
        other.sections.binary_search_by_key(&section.blob, |other| other.blob).is_err()
            || is_wanted(section.lowest, section.highest)
    });
    Roots { tails: tails.copied().collect(), sections: sections.copied().collect(), ..Roots::default() }
}
