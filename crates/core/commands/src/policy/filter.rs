//! The grammar of FILTER and FILTERPATH, and what they match.

use std::cell::Cell;

use super::locator::Searched;
use super::{Locator, Notation};

/// `field=value[,value…]`, where a final `*` stands for any ending.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Filter<'a> {
    pub field: &'a [u8],
    pub values: Vec<&'a [u8]>,
    pub locator: Locator<'a>,
}

/// A filter that matches nothing by mistake would finish every entry undelivered. So what looks like a richer syntax is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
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
    #[error("{0}")]
    Path(String),
}

/// Why an entry does not match a filter. Of several reasons, the greatest counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Miss {
    NoField,
    Differs,
    /// The entry would match if case were ignored, or if spaces separated the filter's values. Or its value is
    /// JSON, into which the filter does not reach.
    Near,
}

impl<'a> Filter<'a> {
    /// Spaces around the field and the values are ignored.
    ///
    /// # Errors
    /// [`FilterError`].
    pub fn parse(text: &'a [u8], notation: Notation) -> Result<Self, FilterError> {
        let equals = text.iter().position(|byte| *byte == b'=').ok_or(FilterError::Incomplete)?;
        let field = text[..equals].trim_ascii();
        let rest = &text[equals + 1..];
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
            return Ok(Self {
                field,
                values,
                locator: Locator::new(field, notation).map_err(FilterError::Path)?,
            });
        };
        Err(error)
    }

    /// `None` if the entry matches.
    pub fn miss<'e>(&self, fields: impl Iterator<Item = (&'e [u8], &'e [u8])>) -> Option<Miss> {
        let miss = Cell::new(Miss::NoField);
        let accepts = |value: &[u8]| {
            let is_match = self.matches(value);
            if !is_match {
                miss.set(miss.get().max(if self.is_near(value) { Miss::Near } else { Miss::Differs }));
            }
            is_match
        };
        match self.locator.search(fields, &accepts) {
            Searched::Accepted => None,
            Searched::EmptyArray => Some(miss.get().max(Miss::Differs)),
            Searched::Nothing => Some(miss.get()),
        }
    }

    pub fn matches(&self, value: &[u8]) -> bool {
        self.values.iter().any(|own| own.strip_suffix(b"*").map_or(*own == value, |it| value.starts_with(it)))
    }

    fn is_near(&self, value: &[u8]) -> bool {
        if matches!(value, [b'[' | b'{', b'"', ..]) {
            return true;
        }

        self.values.iter().any(|own| match own.strip_suffix(b"*") {
            Some(prefix) => value.get(..prefix.len()).is_some_and(|start| start.eq_ignore_ascii_case(prefix)),
            None => {
                own.eq_ignore_ascii_case(value) || own.split(|byte| *byte == b' ').any(|word| word == value)
            }
        })
    }

    /// Whether a value looks like a pattern or a list of NATS, RabbitMQ, MQTT, SQL, a shell or a regular expression.
    pub fn resembles_other_syntax(&self) -> bool {
        const MARKS: [&str; 18] = [
            "|", ";", "&&", " OR ", " or ", " AND ", "\\", ".>", ".#", "/#", "/+", ".+", "[", "{", "“", "”",
            "‘", "`",
        ];
        self.values.iter().any(|value| {
            let text = String::from_utf8_lossy(value);
            MARKS.iter().any(|mark| text.contains(mark))
                || text.starts_with(['!', '(', '^', '%', '<', '>'])
                || text.ends_with(['%', '$', '#', '>', '?', ')'])
                || text.starts_with("NOT ")
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_filter_matches_whole_values_and_prefixes() {
        let filter = Filter::parse(b" type = refund, order.* ,YQ==", Notation::Field).expect("a filter");
        let matches = |value: &str| filter.matches(value.as_bytes());
        assert_eq!(filter.field, b"type");
        assert!(["refund", "order.", "order.paid", "YQ=="].into_iter().all(matches));
        assert!(!["refunds", "Refund", "order", ""].into_iter().any(matches));
        let any = Filter::parse(b"type=*", Notation::Field).expect("a filter");
        assert!(any.matches(b"") && any.miss([].into_iter()) == Some(Miss::NoField));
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
            for text in texts {
                assert_eq!(Filter::parse(text.as_bytes(), Notation::Field), Err(error.clone()), "{text}");
            }
        }
    }
}
