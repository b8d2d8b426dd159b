//! The entries that `--feed` adds.

use rivermark_input::fields::{self, Fields};

/// The fields of a feed's entries, in which `{n}` stands for the number of each.
#[derive(Clone, Debug, Default)]
pub struct Payload(String);

impl Payload {
    pub fn parse(text: &str) -> Result<Self, String> {
        let payload = Self(text.to_owned());
        payload.fields(1).map(|_| payload)
    }

    fn fields(&self, number: u64) -> Result<Fields, String> {
        let text = self.0.replace("{n}", &number.to_string());
        if text.trim_start().starts_with('{') {
            return fields::parse_words(&[text]);
        }
        let hint = |error| format!("{error}, or a JSON object if a value has spaces");
        fields::parse_words(&text.split_whitespace().collect::<Vec<_>>()).map_err(hint)
    }

    /// Adds the number as a field unless the payload has it, because entries must differ.
    pub fn numbered(&self, number: u64, unique: Option<&str>) -> Fields {
        let mut fields = self.fields(number).unwrap_or_default();
        let has_unique =
            unique.and_then(|path| path.rsplit('.').next()).is_none_or(|name| self.0.contains(name));
        if !self.0.contains("{n}") || !has_unique {
            fields.insert(0, (unique.unwrap_or("id").into(), number.to_string().into()));
        }
        fields
    }
}
