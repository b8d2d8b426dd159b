//! The JSON of a count of lost entries. `lost` is always a number, as in earlier releases, whose own is only an estimate.

use serde::{Deserialize, Deserializer, Serialize, Serializer};

#[derive(Serialize, Deserialize)]
struct Losses {
    /// Earlier releases have none in their totals.
    #[serde(default)]
    lost: u64,
    #[serde(default)]
    lost_counted: bool,
}

#[expect(clippy::ref_option, reason = "serde passes the field by reference")]
pub(crate) fn serialize<S: Serializer>(lost: &Option<u64>, serializer: S) -> Result<S::Ok, S::Error> {
    Losses { lost: lost.unwrap_or(0), lost_counted: lost.is_some() }.serialize(serializer)
}

pub(crate) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<u64>, D::Error> {
    Losses::deserialize(deserializer).map(|losses| losses.lost_counted.then_some(losses.lost))
}

#[cfg(test)]
mod tests {
    use serde_json::{json, value};

    use super::*;

    #[test]
    fn an_unknown_count_is_a_number_and_an_estimate_is_unknown() {
        for (lost, json) in [
            (None, json!({ "lost": 0, "lost_counted": false })),
            (Some(7), json!({ "lost": 7, "lost_counted": true })),
        ] {
            assert_eq!(serialize(&lost, value::Serializer).unwrap(), json);
            assert_eq!(deserialize(json).unwrap(), lost);
        }
        assert_eq!([json!({ "lost": 7 }), json!({})].map(|json| deserialize(json).unwrap()), [None; 2]);
    }
}
