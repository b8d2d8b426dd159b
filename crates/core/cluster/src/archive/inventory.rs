//! What an archive can restore, and how the cluster tells a loss of points from retention.

use rivermark_types::UnixMillis;

/// Of more chains, an inventory has the oldest and the newest ones.
pub const CHAINS_MAX: usize = 2048;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Inventory {
    /// In the order of their numbers.
    pub chains: Vec<Chain>,
    /// Whether the archiver deletes old files. Otherwise a rule of the store may do so.
    pub has_retention: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Chain {
    pub number: u32,
    /// The time of its base.
    pub began_at: UnixMillis,
    /// How many points can be restored, from the base on.
    pub points: u64,
    /// The size of its files.
    pub bytes: u64,
    pub state: ChainState,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChainState {
    /// The archiver adds points to it.
    Open,
    Closed,
    /// The archiver is about to delete files of it.
    Expiring,
    /// Its files must be retrieved from cold storage before they can be read.
    Cold,
}

/// Points that an archive can no longer restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LostPoints {
    pub noticed_at: UnixMillis,
    /// The time of the base of the oldest chain that has lost any.
    pub since: UnixMillis,
    /// Whether no earlier point is left.
    pub is_total: bool,
}

/// How an inventory is smaller than the one before it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Shrinkage {
    pub lost: Option<LostPoints>,
    /// The chains that a lifecycle rule seems to have deleted or moved.
    pub aged_out: Option<LostPoints>,
}

impl Inventory {
    /// Leaves out the chains for which it has no room.
    pub fn new(mut chains: Vec<Chain>, has_retention: bool) -> Self {
        if chains.len() > CHAINS_MAX {
            let oldest = chains.iter().position(|chain| chain.points > 0).unwrap_or(0);
            let first_kept = chains.len() - (CHAINS_MAX - 1);
            chains.swap(0, oldest.min(first_kept - 1));
            chains.drain(1..first_kept);
        }
        Self { chains, has_retention }
    }

    /// The time of the oldest point that can be restored.
    pub fn restorable_from(&self) -> Option<UnixMillis> {
        self.chains.iter().find(|chain| chain.points > 0).map(|chain| chain.began_at)
    }

    pub fn shrinkage_since(&self, earlier: &Self, now: UnixMillis) -> Shrinkage {
        let mut compared =
            earlier.chains.iter().filter(|it| it.points > 0 && !self.may_omit(it.number)).peekable();
        let mut shrinkage = Shrinkage::default();
        let mut has_older_points = false;
        while let Some(before) = compared.next() {
            let after = self.chain(before.number);
            let state = after.map(|after| after.state);
            // An archiver that finds an empty directory begins with the same numbers again.
            let (points, bytes) = after
                .filter(|after| after.began_at == before.began_at)
                .map_or((0, 0), |after| (after.points, after.bytes));
            // An open chain's size is without the files that failed attempts have left.
            let has_shrunk =
                points < before.points || (bytes < before.bytes && state != Some(ChainState::Open));
            let is_expiring = before.state == ChainState::Expiring || state == Some(ChainState::Expiring);
            if has_shrunk && !is_expiring {
                let is_oldest = points == 0 && !has_older_points && compared.peek().is_some();
                let has_aged_out = state == Some(ChainState::Cold) || (is_oldest && !self.has_retention);
                let kind = if has_aged_out { &mut shrinkage.aged_out } else { &mut shrinkage.lost };
                kind.get_or_insert(LostPoints { noticed_at: now, since: before.began_at, is_total: false });
            }
            has_older_points |= points > 0;
        }
        if let Some(lost) = &mut shrinkage.lost {
            lost.is_total = !has_older_points;
        }
        shrinkage
    }

    fn chain(&self, number: u32) -> Option<&Chain> {
        self.chains.binary_search_by_key(&number, |chain| chain.number).ok().map(|index| &self.chains[index])
    }

    fn may_omit(&self, number: u32) -> bool {
        self.chains.len() >= CHAINS_MAX
            && (self.chains[0].number + 1..self.chains[1].number).contains(&number)
    }
}

#[cfg(test)]
mod tests {
    use super::ChainState::{Closed, Cold, Expiring, Open};
    use super::*;

    fn chain(number: u32, points: u64, state: ChainState) -> Chain {
        Chain { number, began_at: UnixMillis::new(number.into()), points, bytes: 100 * points, state }
    }

    /// The chains that are named as lost and as aged out.
    fn verdict(before: &[Chain], after: &[Chain], has_retention: bool) -> [Option<u64>; 2] {
        let inventory = |chains: &[Chain]| Inventory::new(chains.to_vec(), has_retention);
        let shrinkage = inventory(after).shrinkage_since(&inventory(before), UnixMillis::default());
        [shrinkage.lost, shrinkage.aged_out].map(|points| points.map(|it| it.since.get()))
    }

    #[test]
    fn only_retention_may_shrink_an_archive() {
        let [first, second, third] = [chain(1, 5, Closed), chain(2, 5, Closed), chain(3, 5, Open)];
        for (after, has_retention, expected) in [
            (vec![first, second, chain(3, 9, Closed), chain(4, 1, Open)], true, [None, None]),
            (vec![chain(1, 1, Expiring), second, third], true, [None, None]),
            (vec![second, third], true, [Some(1), None]),
            (vec![third], false, [None, Some(1)]),
            (vec![chain(1, 0, Cold), second, third], true, [None, Some(1)]),
            (vec![chain(1, 4, Closed), second, third], false, [Some(1), None]),
            (vec![first, third], false, [Some(2), None]),
            (vec![first, Chain { bytes: 499, ..second }, third], true, [Some(2), None]),
            (vec![first, second, chain(3, 4, Open)], true, [Some(3), None]),
            (vec![], false, [Some(3), Some(1)]),
            (vec![Chain { began_at: UnixMillis::new(9), ..chain(1, 9, Open) }], true, [Some(1), None]),
        ] {
            assert_eq!(verdict(&[first, second, third], &after, has_retention), expected, "{after:?}");
        }
        assert_eq!(verdict(&[chain(1, 5, Expiring), third], &[third], true), [None, None]);
    }

    #[test]
    fn a_chain_that_a_full_inventory_leaves_out_is_not_lost() {
        let up_to = |last: usize| Vec::from_iter((1..=last as u32).map(|number| chain(number, 1, Closed)));
        for last in CHAINS_MAX - 1..CHAINS_MAX + 3 {
            assert_eq!(verdict(&up_to(last), &up_to(last + 1), true), [None, None]);
            assert_eq!(verdict(&up_to(last), &up_to(last + 1)[1..], true), [Some(1), None]);
            assert_eq!(Inventory::new(up_to(last), true).chains.len(), last.min(CHAINS_MAX));
        }
    }
}
