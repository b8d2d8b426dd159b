//! Decides what a pass does next, from what its remaining keys hold on both sides.
//!
//! A standby may be promoted at any moment. So a stream that the source has renamed is renamed too, and never deleted or copied twice.

use std::collections::BTreeSet;

use crate::model::{Content, Key};
use crate::switch::standby::moves::{Contents, Moves, Sides, moves, next_renames};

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
