//! Counts how the entries that a group reads fit its order and its filter, and decides whether that shows a mistake.

use serde::{Deserialize, Serialize};

use super::{Miss, Selection};

/// So many entries show that a field is missing, if no entry has ever had it.
const FIRST_ENTRIES: u64 = 5;
/// Otherwise so many in a row do, times the usual gap between entries that have the field.
const RECENT_ENTRIES_MIN: u64 = 20;
const RECENT_ENTRIES_MAX: u64 = 1_000;

/// Each count starts when its option is set.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FieldCounts {
    /// Only among the entries that pass the filter.
    pub order: FieldCount,
    pub filter: FieldCount,
    has_matched: bool,
    has_near_miss: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FieldCount {
    present: u64,
    pub missing: u64,
    /// The entries since the last entry that had the field.
    missing_in_a_row: u64,
}

/// Why a group's policy does not fit its stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Mismatch {
    FilterField,
    FilterSyntax,
    OrderField,
    /// Statistics find this one, since it depends on the time.
    #[serde(rename = "maxqueued")]
    MaxQueued,
}

crate::wire_struct! {
    FieldCounts { order, filter, has_matched, has_near_miss }
    FieldCount { present, missing, missing_in_a_row }
}

impl FieldCount {
    pub fn count(&mut self, is_present: bool) {
        if is_present {
            self.present = self.present.saturating_add(1);
            self.missing_in_a_row = 0;
        } else {
            self.missing = self.missing.saturating_add(1);
            self.missing_in_a_row = self.missing_in_a_row.saturating_add(1);
        }
    }

    fn is_missing_lately(self) -> bool {
        let earlier = self.missing.saturating_sub(self.missing_in_a_row);
        let needed = match earlier.checked_div(self.present) {
            None => FIRST_ENTRIES,
            Some(gap) => gap.saturating_mul(RECENT_ENTRIES_MIN).clamp(RECENT_ENTRIES_MIN, RECENT_ENTRIES_MAX),
        };
        self.missing_in_a_row >= needed
    }
}

impl FieldCounts {
    pub fn count_filtered(&mut self, miss: Option<Miss>) {
        self.filter.count(miss != Some(Miss::NoField));
        self.has_matched |= miss.is_none();
        self.has_near_miss |= miss == Some(Miss::Near);
    }

    /// Starts the counts of the options that change again.
    pub fn restart(&mut self, before: &Selection, after: &Selection) {
        if before.parsed_filter() != after.parsed_filter() {
            *self = Self { order: self.order, ..Self::default() };
        }
        if before.order() != after.order() {
            self.order = FieldCount::default();
        }
    }

    pub fn mismatch(&self, selection: &Selection) -> Option<Mismatch> {
        let is_suspect =
            || self.has_near_miss || selection.parsed_filter().is_some_and(|it| it.resembles_other_syntax());
        if self.filter.is_missing_lately() {
            Some(Mismatch::FilterField)
        } else if self.filter.present > 0 && !self.has_matched && is_suspect() {
            Some(Mismatch::FilterSyntax)
        } else if self.order.is_missing_lately() {
            Some(Mismatch::OrderField)
        } else {
            None
        }
    }
}

impl Mismatch {
    pub const ALL: [Self; 4] = [Self::FilterField, Self::FilterSyntax, Self::OrderField, Self::MaxQueued];

    pub fn name(self) -> &'static str {
        match self {
            Self::FilterField => "filter-field",
            Self::FilterSyntax => "filter-syntax",
            Self::OrderField => "order-field",
            Self::MaxQueued => "maxqueued",
        }
    }

    pub fn effect(self) -> &'static str {
        match self {
            Self::FilterField => {
                "The latest entries all lack the filter's field, so they were finished without a delivery."
            }
            Self::FilterSyntax => {
                "The filter has never matched, and looks mistaken. Every entry was finished without a delivery."
            }
            Self::OrderField => {
                "The latest entries all lack the field that orders them, so they were delivered in parallel."
            }
            Self::MaxQueued => {
                "The group stays at maxqueued, so entries of other keys wait behind the longest queues."
            }
        }
    }

    pub fn advice(self) -> &'static str {
        match self {
            Self::FilterField => {
                "The field is misspelt, or a producer has renamed it. A value in JSON needs filterpath, and JSON that is valid and not compressed."
            }
            Self::FilterSyntax => {
                "Separate values with commas, end a prefix with *, follow an array with [*], and mind the case, as in type=refund,order.*"
            }
            Self::OrderField => {
                "The field is misspelt or null, or a producer has renamed it. A value in JSON needs orderpath, and JSON that is valid and not compressed."
            }
            Self::MaxQueued => {
                "Raise maxqueued, or order by a field that has more values. An empty value is a key too."
            }
        }
    }
}
