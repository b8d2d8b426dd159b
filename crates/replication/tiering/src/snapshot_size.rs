//! Predicts the size of a replica's next snapshot from its machine, and from the last one that was measured.

use rivermark_commands::Footprint;

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SnapshotSize {
    /// The machine at the last measurement.
    measured_at: Footprint,
    bytes: u64,
}

impl SnapshotSize {
    pub(crate) fn measured(measured_at: Footprint, bytes: u64) -> Self {
        Self { measured_at, bytes }
    }

    /// It is exact for a machine that has not changed.
    pub(crate) fn predict(&self, now: &Footprint) -> u64 {
        let then = &self.measured_at;
        let values = self.bytes.min(then.value_records);
        let streams = (self.bytes - values).min(then.stream_state);
        // Such as the replies that sessions keep.
        let others = self.bytes - values - streams;
        scale(now.value_records, values, then.value_records)
            + scale(now.stream_state, streams, then.stream_state)
            + others
    }
}

/// What an estimate comes to, if an earlier one came to `actual`.
fn scale(estimate: u64, actual: u64, earlier: u64) -> u64 {
    (u128::from(estimate) * u128::from(actual)).checked_div(earlier.into()).map_or(estimate, |it| it as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prediction_follows_the_machine_and_learns_from_a_measurement() {
        let machine =
            |value_records, stream_state| Footprint { value_records, stream_state, ..Footprint::default() };
        assert_eq!(SnapshotSize::default().predict(&machine(700, 300)), 1000);
        for (then, bytes, now, expected) in [
            ((1000, 600), 1100, (1000, 600), 1100),
            ((1000, 600), 1100, (200, 1200), 400),
            ((1000, 0), 900, (2000, 0), 1800),
            ((10, 10), 5000, (1000, 10), 5990),
        ] {
            let size = SnapshotSize::measured(machine(then.0, then.1), bytes);
            assert_eq!(size.predict(&machine(now.0, now.1)), expected, "{then:?} {now:?}");
        }
    }
}
