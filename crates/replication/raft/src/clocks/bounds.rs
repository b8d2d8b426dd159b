//! Derives a time from several clocks, of which a minority may be wrong. All values are offsets in milliseconds.

/// How far an agreed time may be from true time, while most clocks are right.
const TOLERANCE_MS: i64 = 250;

/// The range in which a clock's time lies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Bounds {
    pub(crate) earliest: i64,
    pub(crate) latest: i64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Estimate {
    pub(crate) offset: i64,
    /// Whether it is within [`TOLERANCE_MS`] of true time. Otherwise it may be further behind, but not further ahead.
    pub(crate) is_agreed: bool,
}

impl Bounds {
    pub(crate) fn exactly(offset: i64) -> Self {
        Self { earliest: offset, latest: offset }
    }

    pub(crate) fn union(self, other: Self) -> Self {
        Self { earliest: self.earliest.min(other.earliest), latest: self.latest.max(other.latest) }
    }

    /// Adds what an earlier reading of the same clock says. If the two contradict each other, the clock has been set since.
    pub(crate) fn narrowed_by(self, earlier: Self, drift_ms: i64) -> Self {
        let earliest = self.earliest.max(earlier.earliest.saturating_sub(drift_ms));
        let latest = self.latest.min(earlier.latest.saturating_add(drift_ms));
        if earliest <= latest { Self { earliest, latest } } else { self }
    }

    /// The time that a majority of `total` clocks has reached, and the time that a majority has not passed. Each majority has a
    /// right clock if most are right, so true time lies between the two.
    pub(crate) fn of_majority(mut known: Vec<Self>, total: usize) -> Option<Self> {
        known.sort_unstable_by_key(|bounds| std::cmp::Reverse(bounds.earliest));
        let earliest = known.get(total / 2)?.earliest;
        known.sort_unstable_by_key(|bounds| bounds.latest);
        Some(Self { earliest, latest: known[total / 2].latest })
    }

    /// Chooses the time within the bounds of a majority.
    ///
    /// The machine's `own` clock is used exactly if the others confirm it. Otherwise a client that shares it would get ids from
    /// before it sent the command. If the clocks disagree, the earlier one counts, unless the time on which they `last_agreed` shows
    /// that it has fallen behind.
    pub(crate) fn estimate(self, own: i64, last_agreed: Option<i64>) -> Estimate {
        let agreed = self.latest.saturating_sub(TOLERANCE_MS)..=self.earliest.saturating_add(TOLERANCE_MS);
        if agreed.contains(&own) {
            return Estimate { offset: own, is_agreed: true };
        }
        if !agreed.is_empty() {
            return Estimate { offset: self.earliest.midpoint(self.latest), is_agreed: true };
        }
        let reached = own.clamp(self.earliest, *agreed.end());
        let remembered = last_agreed.filter(|offset| *offset <= self.latest.saturating_add(TOLERANCE_MS));
        Estimate { offset: remembered.map_or(reached, |offset| offset.max(self.earliest)), is_agreed: false }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: i64 = 86_400_000;

    #[test]
    fn a_minority_of_three_clocks_does_not_move_the_time() {
        let right = Bounds { earliest: -2, latest: 2 };
        let late = Bounds { earliest: -700, latest: 700 };
        let [ahead, behind] = [DAY, -DAY].map(Bounds::exactly);
        for (case, own, peers, last_agreed, offset, is_agreed) in [
            ("all are right", 1, vec![right, right], None, 1, true),
            ("one is down", 1, vec![right], None, 1, true),
            ("own is within the tolerance", 248, vec![right, right], None, 248, true),
            ("own is beyond it", 249, vec![right, right], None, 0, true),
            ("own is ahead", DAY, vec![right, right], None, 0, true),
            ("own is behind", -DAY, vec![right, right], None, 0, true),
            ("a peer is ahead", 0, vec![ahead, right], None, 0, true),
            ("own is ahead of the only other", DAY, vec![right], None, 248, false),
            ("the only other is ahead", 0, vec![ahead], None, 0, false),
            ("the only other is behind", 0, vec![behind], None, 250 - DAY, false),
            ("the only other has fallen behind", 0, vec![behind], Some(1), 1, false),
            ("both have left the agreed time", 0, vec![late], Some(DAY), -450, false),
            ("the responses have become late", 0, vec![late.narrowed_by(right, 3)], None, 0, true),
            ("a peer was corrected", 0, vec![right.narrowed_by(ahead, 3)], None, 0, true),
        ] {
            let bounds = Bounds::of_majority([peers, vec![Bounds::exactly(own)]].concat(), 3).expect(case);
            assert_eq!(bounds.estimate(own, last_agreed), Estimate { offset, is_agreed }, "{case}");
        }
    }

    #[test]
    fn only_a_single_replica_goes_by_its_own_clock() {
        let own = Bounds::exactly(DAY);
        assert_eq!([1, 2, 3].map(|total| Bounds::of_majority(vec![own], total)), [Some(own), None, None]);
    }
}
