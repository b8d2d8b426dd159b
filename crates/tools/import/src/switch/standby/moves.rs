//! Finds the streams that have other names on the two sides, and an order in which to rename them.

use std::collections::BTreeMap;

use rivermark_types::StreamUid;

use crate::model::{Content, Key};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Sides {
    pub source: Content,
    pub target: Content,
}

pub(super) type Contents = BTreeMap<Key, Sides>;
/// The new name for each old one.
pub(super) type Moves = BTreeMap<Key, Key>;

/// The standby's streams that have another name at the source.
pub(super) fn moves(contents: &Contents) -> Moves {
    let differing = || contents.iter().filter(|(_, sides)| sides.source.uid() != sides.target.uid());
    let mut names: BTreeMap<StreamUid, &Key> =
        differing().filter_map(|(key, sides)| Some((sides.source.uid()?, key))).collect();
    differing()
        .filter_map(|(key, sides)| Some((key.clone(), names.remove(&sides.target.uid()?)?.clone())))
        .collect()
}

/// The [`moves`] whose new names are free. Of streams that wait for each other's names, one moves to a temporary name.
pub(super) fn next_renames(contents: &Contents, may_discard: impl Fn(&Key) -> bool) -> Option<Moves> {
    let mut moves = moves(contents);
    let is_free =
        |key| contents[key].target == Content::Nothing || (!moves.contains_key(key) && may_discard(key));
    let mut renames: Moves =
        moves.iter().filter(|(_, to)| is_free(*to)).map(|(from, to)| (from.clone(), to.clone())).collect();
    while let Some((first, mut last)) = moves.pop_first() {
        while let Some(next) = moves.remove(&last) {
            last = next;
        }
        if last == first {
            let uid = contents[&first].target.uid().expect("only streams move");
            renames.insert(first, last.temporary(uid));
        }
    }
    (!renames.is_empty()).then_some(renames)
}
