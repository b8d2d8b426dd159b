//! What the import remembers of a value between passes.
//!
//! The fields of a hash expire on both sides by themselves, which is no change. So they are compared one by one, and the other members
//! by one hash.

use std::collections::BTreeMap;
use std::rc::Rc;

use crate::model::ApproxTime;

#[derive(Clone, Debug, Default)]
pub(crate) struct Fingerprint {
    /// Covers the type, and the members that do not expire.
    pub lasting: u64,
    pub expiring: Option<Rc<ExpiringFields>>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct ExpiringFields {
    /// By the hash of each field.
    pub deadlines: BTreeMap<u64, ApproxTime>,
    /// Whether the hash has no other fields.
    pub are_all: bool,
}

impl Fingerprint {
    /// Whether both can be of the same value, of which the later was read at `now_ms`.
    pub fn agrees_with(&self, other: &Self, now_ms: i64) -> bool {
        self.lasting == other.lasting
            && self.has_fields_in(other, now_ms)
            && other.has_fields_in(self, now_ms)
    }

    fn has_fields_in(&self, other: &Self, now_ms: i64) -> bool {
        let mut fields = self.expiring.iter().flat_map(|fields| &fields.deadlines);
        fields.all(|(hash, own)| match other.deadline_of(*hash) {
            None => ApproxTime::has_passed(Some(*own), now_ms),
            theirs => ApproxTime::agree(Some(*own), theirs),
        })
    }

    pub fn deadline_of(&self, hash: u64) -> Option<ApproxTime> {
        self.expiring.as_ref()?.deadlines.get(&hash).copied()
    }

    /// Whether the key may be gone with its last field.
    pub fn have_all_fields_expired(&self, now_ms: i64) -> bool {
        self.expiring.as_ref().is_some_and(|fields| {
            fields.are_all
                && fields.deadlines.values().all(|deadline| ApproxTime::has_passed(Some(*deadline), now_ms))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_fields(fields: &[(u64, i64)]) -> Fingerprint {
        let deadlines =
            fields.iter().map(|&(hash, ms)| (hash, ApproxTime { ms, uncertainty_ms: 0 })).collect();
        Fingerprint { lasting: 7, expiring: Some(Rc::new(ExpiringFields { deadlines, are_all: true })) }
    }

    #[test]
    fn only_a_field_that_has_expired_may_be_missing() {
        let copied = with_fields(&[(1, 10_000), (2, 90_000)]);
        for (read, now_ms, agrees) in [
            (with_fields(&[(1, 10_100), (2, 89_900)]), 0, true),
            (with_fields(&[(1, 10_000), (2, 80_000)]), 0, false),
            (with_fields(&[(2, 90_000)]), 0, false),
            (with_fields(&[(2, 90_000)]), 10_000, true),
            (with_fields(&[(2, 90_000), (3, 90_000)]), 10_000, false),
        ] {
            assert_eq!(copied.agrees_with(&read, now_ms), agrees, "{read:?} at {now_ms}");
            assert_eq!(read.agrees_with(&copied, now_ms), agrees, "{read:?} at {now_ms}");
        }
        assert_eq!([10_000, 90_000].map(|now_ms| copied.have_all_fields_expired(now_ms)), [false, true]);
    }
}
