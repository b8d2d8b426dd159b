//! ORDERFIELD, MAXQUEUED and FILTER, which select the entries that a read may get by their fields.

use bytes::Bytes;
use rivermark_types::limits::MAX_QUEUED_DEFAULT;

use super::changed_name;
use crate::codec::wire_struct;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Selection {
    /// Entries with the same value in this field are delivered one after the other.
    pub order_field: Option<Bytes>,
    pub max_queued: u64,
    /// The text of a [`Filter`].
    pub filter: Option<Bytes>,
}

/// The options of a [`Selection`] that a command names. An empty text removes its option.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SelectionChange {
    pub order_field: Option<Bytes>,
    pub max_queued: Option<u64>,
    pub filter: Option<Bytes>,
}

wire_struct! {
    Selection { order_field, max_queued, filter }
    SelectionChange { order_field, max_queued, filter }
}

impl Default for Selection {
    fn default() -> Self {
        Self { order_field: None, max_queued: MAX_QUEUED_DEFAULT, filter: None }
    }
}

impl Selection {
    /// Whether a read may pass entries without delivering them.
    #[inline]
    pub fn is_on(&self) -> bool {
        self.order_field.is_some() || self.filter.is_some()
    }

    pub fn parsed_filter(&self) -> Option<Filter<'_>> {
        Filter::parse(self.filter.as_deref()?).ok()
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
        }
    }
}

/// `field=value[,value…]`, where a final `*` stands for any ending.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Filter<'a> {
    pub field: &'a [u8],
    values: Vec<&'a [u8]>,
}

/// A filter that matches nothing by mistake would finish every entry undelivered. So what looks like a richer syntax is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FilterError {
    #[error("write a field, = and its values, as in type=refund,order.*")]
    Incomplete,
    #[error("the only comparison is =")]
    OtherComparison,
    #[error("a filter has one field, so only values may follow the first =")]
    SecondField,
    #[error("a * may only end a value")]
    InnerStar,
    #[error("values are separated by commas, and are not quoted")]
    OtherPunctuation,
}

impl<'a> Filter<'a> {
    /// Spaces around the field and the values are ignored.
    ///
    /// # Errors
    /// [`FilterError`].
    pub fn parse(text: &'a [u8]) -> Result<Self, FilterError> {
        let equals = text.iter().position(|byte| *byte == b'=').ok_or(FilterError::Incomplete)?;
        let (field, rest) = (text[..equals].trim_ascii(), &text[equals + 1..]);
        let values: Vec<_> = rest.split(|byte| *byte == b',').map(<[u8]>::trim_ascii).collect();
        let any = |is_wrong: fn(&[u8]) -> bool| values.iter().any(|value| is_wrong(value));
        let error = if field.is_empty() || any(<[u8]>::is_empty) {
            FilterError::Incomplete
        } else if matches!(field, [.., b'!' | b'<' | b'>' | b'~']) || matches!(rest, [b'=' | b'~', ..]) {
            FilterError::OtherComparison
        } else if any(|value| value.windows(2).any(|pair| pair[0] == b'=' && pair[1] != b'=')) {
            FilterError::SecondField
        } else if any(|value| value[..value.len() - 1].contains(&b'*')) {
            FilterError::InnerStar
        } else if any(|value| matches!(value, [b'"' | b'\'', ..] | [.., b'"' | b'\''])) {
            FilterError::OtherPunctuation
        } else {
            return Ok(Self { field, values });
        };
        Err(error)
    }

    /// `value` is that of the field's first occurrence in an entry.
    pub fn matches(&self, value: Option<&[u8]>) -> bool {
        value.is_some_and(|value| {
            self.values
                .iter()
                .any(|own| own.strip_suffix(b"*").map_or(*own == value, |it| value.starts_with(it)))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_filter_matches_whole_values_and_prefixes() {
        let filter = Filter::parse(b" type = refund, order.* ,YQ==").expect("a filter");
        let matches = |value: &str| filter.matches(Some(value.as_bytes()));
        assert_eq!(filter.field, b"type");
        assert!(["refund", "order.", "order.paid", "YQ=="].into_iter().all(matches));
        assert!(!["refunds", "Refund", "order", ""].into_iter().any(matches));
        let any = Filter::parse(b"type=*").expect("a filter");
        assert!(any.matches(Some(b"")) && !any.matches(None));
    }

    #[test]
    fn what_looks_like_another_syntax_is_refused() {
        let refused = [
            (&["type", "off", "=a", "type=", "type=a,", "type=a, ,b"][..], FilterError::Incomplete),
            (&["type!=a", "n>=1", "type==a", "type=~a"], FilterError::OtherComparison),
            (&["type=a,region=eu", "type=a AND region=eu"], FilterError::SecondField),
            (&["type=*.paid", "type=a,b**"], FilterError::InnerStar),
            (&["type='a'", "type=\"a,b\""], FilterError::OtherPunctuation),
        ];
        for (texts, error) in refused {
            texts.iter().for_each(|text| assert_eq!(Filter::parse(text.as_bytes()), Err(error), "{text}"));
        }
    }
}
