//! Tries an order or a filter on the latest entries of a stream, and guesses what was meant if it fits none of them.

use std::collections::BTreeSet;

use rivermark_commands::policy::{Filter, Locator, Miss, Notation};
use rivermark_commands::query::Direction;
use rivermark_stream::inspect::EntryView;
use rivermark_types::EntryId;
use serde::{Deserialize, Serialize};

use super::{Options, PolicyChange, PolicyOption, PolicyTarget};
use crate::peek::Peek;
use crate::permissions::{Failure, Visibility};
use crate::text::Text;

const ENTRIES_MAX: usize = 100;
const BYTES_MAX: usize = 1 << 20;
/// How many names of fields and members are candidates for a guess, and how long one may be.
const NAMES_MAX: usize = 1000;
const NAME_BYTES_MAX: usize = 200;
const SIMILARITY_MIN: f64 = 0.7;
const TRIED: [PolicyOption; 4] =
    [PolicyOption::OrderField, PolicyOption::OrderPath, PolicyOption::Filter, PolicyOption::FilterPath];

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct TrialRequest {
    pub target: PolicyTarget,
    options: Options,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrialWarning {
    pub message: String,
    /// False if the option may merely match rarely.
    pub is_likely_mistake: bool,
}

impl TrialRequest {
    /// `None` if the options neither order nor filter.
    pub fn new(target: &PolicyTarget, options: &Options) -> Option<Self> {
        TRIED
            .iter()
            .any(|option| options.is_on(*option))
            .then(|| Self { target: target.clone(), options: options.only(&TRIED) })
    }

    pub fn of(change: &PolicyChange) -> Option<Self> {
        let PolicyChange::Set { target, options, .. } = change else { return None };
        Self::new(target, options)
    }

    /// The route and the query string.
    pub fn path(&self) -> String {
        crate::link("/v1/policy/trial", &self.target.parameters().and(self.options.parameters()))
    }
}

impl Peek<'_> {
    pub fn trial(
        &self,
        TrialRequest { target, options }: &TrialRequest,
    ) -> Result<Vec<TrialWarning>, Failure> {
        self.read((&target.stream, target.db), Visibility::Entries, |view| {
            let mut sample = Sample(Vec::new());
            let mut bytes = 0;
            for entry in view.entries(EntryId::MIN, EntryId::MAX, Direction::Backward).take(ENTRIES_MAX) {
                bytes += entry.fields().map(|(name, value)| name.len() + value.len()).sum::<usize>();
                sample.0.push(entry);
                if bytes >= BYTES_MAX {
                    break;
                }
            }
            let mut warnings = Vec::new();
            for notation in [Notation::Field, Notation::Path] {
                warnings.extend(
                    options.name(order_option(notation)).and_then(|text| sample.try_order(text, notation)),
                );
                warnings.extend(
                    options.name(filter_option(notation)).and_then(|text| sample.try_filter(text, notation)),
                );
            }
            Ok(warnings)
        })
    }
}

fn order_option(notation: Notation) -> PolicyOption {
    if notation == Notation::Field { PolicyOption::OrderField } else { PolicyOption::OrderPath }
}

fn filter_option(notation: Notation) -> PolicyOption {
    if notation == Notation::Field { PolicyOption::Filter } else { PolicyOption::FilterPath }
}

struct Sample(Vec<EntryView>);

impl Sample {
    fn try_order(&self, text: &Text, notation: Notation) -> Option<TrialWarning> {
        if self.0.is_empty() || self.has(&text.0, notation) {
            return None;
        }
        let guess = self.guess_field(&text.0).map(|(field, notation)| (order_option(notation), field));
        let message = self.describe(order_option(notation), text, self.why_missing(&text.0), guess);
        Some(TrialWarning { message, is_likely_mistake: true })
    }

    fn try_filter(&self, text: &Text, notation: Notation) -> Option<TrialWarning> {
        let filter = Filter::parse(&text.0, notation).ok()?;
        if self.matches(&filter) || (self.0.is_empty() && !filter.resembles_other_syntax()) {
            return None;
        }
        let lacks_field = !self.0.is_empty()
            && self.0.iter().all(|entry| filter.miss(entry.fields()) == Some(Miss::NoField));
        let elements = format!("{}[*]", lossy(filter.field));
        let field = if lacks_field {
            self.guess_field(filter.field)
        } else if self.has(elements.as_bytes(), Notation::Path) {
            Some((elements, Notation::Path))
        } else {
            Some((lossy(filter.field), notation))
        };
        let guess = field.and_then(|(field, notation)| {
            let own = || lacks_field.then(|| lossy(&filter.values.join(&b',')));
            let values = self.guess_values(&filter, &field, notation).or_else(own)?;
            Some((filter_option(notation), format!("{field}={values}")))
        });
        let reason = if lacks_field {
            self.why_missing(filter.field)
        } else if filter.resembles_other_syntax() {
            ", and only commas and a final * have a meaning in it"
        } else {
            ""
        };
        let is_likely_mistake = guess.is_some() || !reason.is_empty();
        Some(TrialWarning {
            message: self.describe(filter_option(notation), text, reason, guess),
            is_likely_mistake,
        })
    }

    fn why_missing(&self, path: &[u8]) -> &'static str {
        let field = path.split(|byte| matches!(byte, b'.' | b'[')).next().unwrap_or_default();
        if field != path
            && self.has(field, Notation::Field)
            && !self.has(&[field, b".*"].concat(), Notation::Path)
        {
            ", because the path's first field has no valid JSON object or array"
        } else {
            ", because none has that field"
        }
    }

    fn describe(
        &self,
        option: PolicyOption,
        text: &Text,
        reason: &str,
        guess: Option<(PolicyOption, String)>,
    ) -> String {
        let question =
            guess.map(|(option, text)| format!("; did you mean {} `{}`?", option.name(), Text::of(text)));
        format!(
            "{} `{text}` matches 0 of {} recent entries{reason}{}",
            option.name(),
            self.0.len(),
            question.unwrap_or_default()
        )
    }

    fn has(&self, field: &[u8], notation: Notation) -> bool {
        Locator::new(field, notation)
            .is_ok_and(|locator| self.0.iter().any(|entry| locator.key_of(entry.fields()).is_some()))
    }

    fn matches(&self, filter: &Filter<'_>) -> bool {
        self.0.iter().any(|entry| filter.miss(entry.fields()).is_none())
    }

    /// The same text as a path, or else the field or path with the most similar name.
    fn guess_field(&self, typed: &[u8]) -> Option<(String, Notation)> {
        let typed = lossy(typed.trim_ascii());
        if let Some(notation) =
            [Notation::Field, Notation::Path].into_iter().find(|it| self.has(typed.as_bytes(), *it))
        {
            return Some((typed, notation));
        }
        let mut names = BTreeSet::new();
        for (name, value) in self.0.iter().flat_map(EntryView::fields) {
            let json = if value.len() <= BYTES_MAX { serde_json::from_slice(value).ok() } else { None };
            collect_paths(lossy(name), &json.unwrap_or_default(), &mut names);
        }
        // The whole JSON around the missing value would fit every entry, and so hide the mistake.
        names.retain(|name| !typed.strip_prefix(name).is_some_and(|rest| rest.starts_with(['.', '['])));
        let last = |path: &str| path.rsplit(['.', ',', ' ']).next().unwrap_or_default().to_owned();
        let name = most_similar(&names, |name| {
            similarity(&typed, name).max(0.95 * similarity(&last(&typed), &last(name)))
        })?;
        let notation =
            [Notation::Field, Notation::Path].into_iter().find(|it| self.has(name.as_bytes(), *it))?;
        Some((name.clone(), notation))
    }

    /// The filter's values as they are, translated from another syntax, or corrected to those that entries have.
    fn guess_values(&self, filter: &Filter<'_>, field: &str, notation: Notation) -> Option<String> {
        let typed = lossy(&filter.values.join(&b','));
        // The opposite of what was meant would be a harmful guess.
        if typed.starts_with('!') || typed.starts_with("NOT ") {
            return None;
        }
        let locator = Locator::new(field.as_bytes(), notation).ok()?;
        let values = self.0.iter().filter_map(|entry| locator.key_of(entry.fields()));
        let seen: BTreeSet<String> =
            values.filter(|value| value.len() <= NAME_BYTES_MAX).map(|value| lossy(&value)).collect();
        let correct = |value: &str| {
            most_similar(&seen, |other| similarity(value, other)).cloned().unwrap_or_else(|| value.to_owned())
        };
        let corrected = typed.split(',').map(correct).collect::<Vec<_>>().join(",");
        [typed.clone(), translated(&typed), typed.to_lowercase(), corrected].into_iter().find(|values| {
            Filter::parse(format!("{field}={values}").as_bytes(), notation)
                .is_ok_and(|filter| self.matches(&filter))
        })
    }
}

fn translated(values: &str) -> String {
    let words = values
        .split(|c| ",|; []{}()“”‘’`^$".contains(c))
        .filter(|word| !word.is_empty() && !word.eq_ignore_ascii_case("or"));
    let with_star = |word: &str| {
        word.strip_suffix(['>', '#', '%', '+']).map_or_else(|| word.to_owned(), |prefix| format!("{prefix}*"))
    };
    words.map(with_star).collect::<Vec<_>>().join(",")
}

fn collect_paths(path: String, json: &serde_json::Value, paths: &mut BTreeSet<String>) {
    if paths.len() >= NAMES_MAX || path.len() > NAME_BYTES_MAX {
        return;
    }
    for (name, member) in json.as_object().into_iter().flatten() {
        collect_paths(format!("{path}.{name}"), member, paths);
    }
    if let Some(first) = json.get(0) {
        collect_paths(format!("{path}[0]"), first, paths);
    }
    paths.insert(path);
}

fn most_similar(all: &BTreeSet<String>, similarity: impl Fn(&str) -> f64) -> Option<&String> {
    let (score, best) =
        all.iter().map(|text| (similarity(text), text)).max_by(|one, other| one.0.total_cmp(&other.0))?;
    (score >= SIMILARITY_MIN).then_some(best)
}

fn similarity(one: &str, other: &str) -> f64 {
    let plain = |text: &str| {
        text.to_lowercase().chars().filter(|c| c.is_alphanumeric()).take(NAME_BYTES_MAX).collect::<String>()
    };
    strsim::normalized_damerau_levenshtein(&plain(one), &plain(other))
}

fn lossy(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}
