//! What has become of the entries that were offered to a group.

use serde::Serialize;

/// The reply to `XINFO POLICY key group ACCOUNT`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Account {
    pub offered: u64,
    pub acknowledged: u64,
    pub open: u64,
    pub dead_lettered: u64,
    pub discarded: u64,
    pub lost: u64,
    pub filtered: u64,
}

impl Account {
    pub fn is_balanced(&self) -> bool {
        let parts =
            [self.acknowledged, self.open, self.dead_lettered, self.discarded, self.lost, self.filtered];
        parts.into_iter().try_fold(0, u64::checked_add) == Some(self.offered)
    }

    /// Whether it can be a later state of the same account.
    pub fn can_follow(&self, earlier: &Self) -> bool {
        let totals =
            |of: &Self| [of.offered, of.acknowledged, of.dead_lettered, of.discarded, of.lost, of.filtered];
        self.is_balanced() && totals(self).into_iter().zip(totals(earlier)).all(|(now, then)| now >= then)
    }
}
