//! Decides what a pass does next, from what its remaining keys hold on both sides.
//!
//! A standby may be promoted at any moment. So a stream that the source has renamed is renamed too, and never deleted or copied twice.

use std::collections::{BTreeMap, BTreeSet};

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

/// The keys of one step do not depend on each other.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Step {
    Copy(BTreeSet<Key>),
    Rename(Moves),
    Delete(BTreeSet<Key>),
}

/// `may_discard` says whether the standby may lose what a key holds, provided that no other key is to get it. Returns `None` if all
/// remaining keys have to wait for another pass.
pub(super) fn next(contents: &Contents, may_discard: impl Fn(&Key) -> bool) -> Option<Step> {
    let moves = moves(contents);
    let moving: BTreeSet<&Key> = moves.keys().chain(moves.values()).collect();
    let find = |is_wanted: &dyn Fn(&Key, &Sides) -> bool| {
        let found = contents.iter().filter(|(key, sides)| !moving.contains(key) && is_wanted(key, sides));
        let keys: BTreeSet<Key> = found.map(|(key, _)| key.clone()).collect();
        (!keys.is_empty()).then_some(keys)
    };
    // A copy may take long, and a stream should not keep a temporary name meanwhile.
    if let Some(renames) = next_renames(contents, |_| false) {
        return Some(Step::Rename(renames));
    }
    if let Some(keys) = find(&|_, sides| can_copy(sides)) {
        return Some(Step::Copy(keys));
    }
    if let Some(renames) = next_renames(contents, &may_discard) {
        return Some(Step::Rename(renames));
    }
    // Keys that the source lacks come last, because COPY may have brought their data to a key that has yet to be replaced.
    let replaced = find(&|key, sides| sides.source != Content::Nothing && may_discard(key));
    replaced
        .or_else(|| find(&|key, sides| sides.target != Content::Nothing && may_discard(key)))
        .map(Step::Delete)
}

pub(super) fn can_copy(sides: &Sides) -> bool {
    sides.source != Content::Nothing
        && (sides.target == Content::Nothing || sides.source.uid() == sides.target.uid())
}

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

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::seq::SliceRandom;
    use rand::{RngExt, SeedableRng};
    use rivermark_types::StreamIdentity;

    use super::*;
    use crate::model::Name;

    const EMPTY: Sides = Sides { source: Content::Nothing, target: Content::Nothing };

    fn random_contents(random: &mut StdRng) -> Contents {
        let [source, target] = [(); 2].map(|()| {
            let streams = (0..5).map(|uid| Content::Stream(StreamIdentity { uid, generation: 0 }));
            let mut side: Vec<_> =
                streams.chain([Content::Nothing, Content::Nothing, Content::Value]).collect();
            side.shuffle(random);
            side
        });
        let key = |n| Key { database: 0, name: Name(vec![n]) };
        (0..6)
            .zip(source.into_iter().zip(target))
            .map(|(n, (source, target))| (key(n), Sides { source, target }))
            .collect()
    }

    #[test]
    fn steps_make_the_sides_equal_and_neither_discard_nor_copy_a_renamed_stream() {
        let mut random = StdRng::seed_from_u64(1);
        let mut swaps = 0;
        for _ in 0..3000 {
            let mut contents = random_contents(&mut random);
            let at_source: BTreeSet<_> = contents.values().filter_map(|sides| sides.source.uid()).collect();
            let at_target: BTreeSet<_> = contents.values().filter_map(|sides| sides.target.uid()).collect();
            let protected: BTreeSet<_> =
                contents.keys().filter(|_| random.random_ratio(1, 8)).cloned().collect();
            let overwrite = |contents: &mut Contents, key: Key, new| {
                let old = std::mem::replace(&mut contents.entry(key.clone()).or_insert(EMPTY).target, new);
                assert!(old == Content::Nothing || !protected.contains(&key));
                assert!(old.uid().is_none_or(|uid| !at_source.contains(&uid)));
            };
            for _ in 0..30 {
                match next(&contents, |key| !protected.contains(key)) {
                    Some(Step::Copy(keys)) => {
                        for (_, Sides { source, target }) in
                            contents.extract_if(.., |key, _| keys.contains(key))
                        {
                            let is_new = source.uid().is_none_or(|uid| !at_target.contains(&uid));
                            assert!(source == target || (target == Content::Nothing && is_new));
                        }
                    }
                    Some(Step::Rename(renames)) => {
                        for (from, to) in renames {
                            swaps += usize::from(to.is_temporary());
                            let old = contents.get_mut(&from).expect("a known key");
                            let moved = std::mem::replace(&mut old.target, Content::Nothing);
                            overwrite(&mut contents, to, moved);
                        }
                    }
                    Some(Step::Delete(keys)) => {
                        for key in keys {
                            overwrite(&mut contents, key, Content::Nothing);
                        }
                    }
                    None => break,
                }
            }
            contents.retain(|_, sides| *sides != EMPTY);
            assert!(!contents.keys().any(Key::is_temporary), "{contents:?}");
            assert!(
                contents.is_empty() || contents.keys().any(|key| protected.contains(key)),
                "{contents:?}"
            );
        }
        assert!(swaps > 100);
    }
}
