//! ORDERFIELD, ORDERPATH, MAXQUEUED, FILTER and FILTERPATH, which select the entries that a read may get by their fields.

use bytes::Bytes;
use rivermark_types::limits::MAX_QUEUED_DEFAULT;
use rivermark_types::versions;

use super::{Filter, Locator, Notation, changed_name};
use crate::codec::wire_struct;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Selection {
    /// Entries with the same value in this field are delivered one after the other.
    pub order_field: Option<Bytes>,
    pub max_queued: u64,
    /// The text of a [`Filter`].
    pub filter: Option<Bytes>,
    pub notations: Notations,
}

/// The options of a [`Selection`] that a command names. An empty text removes its option.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SelectionChange {
    pub order_field: Option<Bytes>,
    pub max_queued: Option<u64>,
    pub filter: Option<Bytes>,
    pub notations: Notations,
}

/// With a path, `order_field` is ORDERPATH, and `filter` is FILTERPATH. An option without a text has the default.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Notations {
    pub order: Notation,
    pub filter: Notation,
}

wire_struct! {
    Notations { order, filter }
    Selection { notations: extended, order_field, max_queued, filter }
    SelectionChange { notations: extended, order_field, max_queued, filter }
}

impl Default for Selection {
    fn default() -> Self {
        Self {
            order_field: None,
            max_queued: MAX_QUEUED_DEFAULT,
            filter: None,
            notations: Notations::default(),
        }
    }
}

impl Selection {
    /// Whether a read may pass entries without delivering them.
    #[inline]
    pub fn is_on(&self) -> bool {
        self.order_field.is_some() || self.filter.is_some()
    }

    pub fn parsed_filter(&self) -> Option<Filter<'_>> {
        Filter::parse(self.filter.as_deref()?, self.notations.filter).ok()
    }

    pub fn order(&self) -> Option<Locator<'_>> {
        Locator::new(self.order_field.as_deref()?, self.notations.order).ok()
    }

    /// The value of ORDERFIELD or of ORDERPATH.
    pub fn order_in(&self, notation: Notation) -> Option<&Bytes> {
        self.order_field.as_ref().filter(|_| self.notations.order == notation)
    }

    /// The value of FILTER or of FILTERPATH.
    pub fn filter_in(&self, notation: Notation) -> Option<&Bytes> {
        self.filter.as_ref().filter(|_| self.notations.filter == notation)
    }

    pub fn text_bytes(&self) -> usize {
        self.order_field.iter().chain(&self.filter).map(Bytes::len).sum()
    }
}

impl SelectionChange {
    pub fn applied_to(&self, current: &Selection) -> Selection {
        Selection {
            order_field: changed_name(current.order_field.as_ref(), self.order_field.as_ref()),
            max_queued: self.max_queued.unwrap_or(current.max_queued),
            filter: changed_name(current.filter.as_ref(), self.filter.as_ref()),
            notations: Notations {
                order: if self.order_field.is_some() {
                    self.notations.order
                } else {
                    current.notations.order
                },
                filter: if self.filter.is_some() { self.notations.filter } else { current.notations.filter },
            },
        }
    }
}

impl Notations {
    /// The first cluster version that has them.
    pub fn version(self) -> u32 {
        if self == Self::default() { versions::SELECTION } else { versions::PATHS }
    }
}
