//! What became of the entries that were offered to a group, and where its dead letters are.

use rivermark_commands::dead_letter::{self, Origin};
use rivermark_commands::outcome;
use rivermark_stream::inspect::{GroupView, StreamView};
use rivermark_types::EntryId;
use serde::{Deserialize, Serialize};

use crate::text::{Id, Text};

/// The reply of `XINFO POLICY key group ACCOUNT`. The first number is the sum of the others.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Account {
    pub offered: u64,
    pub acknowledged: u64,
    pub open: u64,
    pub dead_lettered: u64,
    pub discarded: u64,
    pub lost: u64,
    #[serde(default)]
    pub filtered: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct DeadLetterStats {
    /// Including those that were redriven or discarded since.
    pub total: u64,
    pub per_second: Option<f64>,
    /// When the node last saw `total` grow.
    pub last_at: Option<u64>,
    /// Whether that makes the group `failing`.
    pub is_growing: bool,
    /// The dead letters that exist now. Other shards may have them, so the node that received the request has them counted.
    pub stored: Option<DeadLetterCount>,
    /// For that node, which removes them.
    #[serde(default, skip_serializing_if = "DeadLetterOrigins::is_empty")]
    pub origins: DeadLetterOrigins,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeadLetterCount {
    pub count: u64,
    pub oldest_at: Option<u64>,
    /// Counting is not finished, so there may be more, and older ones.
    pub is_partial: bool,
}

/// The streams that may hold a group's dead letters, and the names that its own stream has in them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeadLetterOrigins(Vec<OriginRow>);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct OriginRow {
    deadletter: Text,
    stream: Text,
    ids: (Id, Id),
}

impl Account {
    pub(crate) fn of(group: GroupView<'_>) -> Option<Self> {
        let outcome::Account { offered, acknowledged, open, dead_lettered, discarded, lost, filtered } =
            group.account()?;
        Some(Self { offered, acknowledged, open, dead_lettered, discarded, lost, filtered })
    }

    /// The parts of `offered`, with their names in XINFO POLICY. Most groups filter nothing, so that part is left out at zero.
    pub fn parts(&self) -> impl Iterator<Item = (&'static str, u64)> {
        let parts = [
            ("acknowledged", self.acknowledged),
            ("open", self.open),
            ("dead-lettered", self.dead_lettered),
            ("discarded", self.discarded),
            ("lost", self.lost),
        ];
        parts.into_iter().chain((self.filtered > 0).then_some(("filtered", self.filtered)))
    }
}

impl DeadLetterStats {
    pub(crate) fn has_stream(&self) -> bool {
        self.total > 0 || !self.origins.is_empty()
    }

    /// The part that needs no earlier scan.
    pub(crate) fn of(stream: &StreamView<'_>, group: GroupView<'_>) -> Self {
        let total = group.account().map_or(group.dead_lettered(), |account| account.dead_lettered);
        Self { total, origins: DeadLetterOrigins::of(stream, group), ..Self::default() }
    }
}

impl DeadLetterCount {
    pub fn and(self, other: Self) -> Self {
        Self {
            count: self.count + other.count,
            oldest_at: self.oldest_at.into_iter().chain(other.oldest_at).min(),
            is_partial: self.is_partial || other.is_partial,
        }
    }

    pub fn show(self) -> String {
        rivermark_output::human::count(self.count) + if self.is_partial { "+" } else { "" }
    }
}

impl DeadLetterOrigins {
    pub(crate) fn of(stream: &StreamView<'_>, group: GroupView<'_>) -> Self {
        let current = group.policy().and_then(|policy| policy.dead_letter.clone()).map(|dead_letter| {
            Origin { dead_letter, stream: stream.key.name().clone(), ids: (EntryId::MIN, EntryId::MAX) }
        });
        let row = |Origin { dead_letter, stream, ids }| OriginRow {
            deadletter: Text(dead_letter),
            stream: Text(stream),
            ids: (Id(ids.0), Id(ids.1)),
        };
        Self(group.origins().iter().cloned().chain(current).map(row).collect())
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Each once, the current DEADLETTER last.
    pub fn streams(&self) -> Vec<Text> {
        dead_letter::streams(&self.decoded(), None).into_iter().cloned().map(Text).collect()
    }

    pub(crate) fn decoded(&self) -> Vec<Origin> {
        let origin = |OriginRow { deadletter, stream, ids }| Origin {
            dead_letter: deadletter.0,
            stream: stream.0,
            ids: (ids.0.0, ids.1.0),
        };
        self.0.iter().cloned().map(origin).collect()
    }
}
