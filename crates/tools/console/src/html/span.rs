//! Inline text.

use askama::Template;
use askama::filters::HtmlSafe;
use rivermark_inspect::{BacklogState, Text};
use rivermark_output::human;
pub use rivermark_output::human::counted;

use super::chart::Sparkline;

const DAY_MS: u64 = 86_400_000;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Tone {
    #[default]
    Plain,
    Good,
    Warn,
    Bad,
}

impl Tone {
    pub fn of(state: BacklogState) -> Self {
        match state {
            BacklogState::Abandoned => Self::Plain,
            BacklogState::Ok => Self::Good,
            BacklogState::Behind | BacklogState::Failing | BacklogState::Stuck => Self::Warn,
            BacklogState::Stopped | BacklogState::Losing => Self::Bad,
        }
    }

    pub(super) fn class(self) -> &'static str {
        match self {
            Self::Plain => "plain",
            Self::Good => "good",
            Self::Warn => "warn",
            Self::Bad => "bad",
        }
    }
}

#[derive(Clone)]
pub enum Span {
    Text(String),
    Muted(String),
    Code(String),
    /// Text whose lines and indentation matter.
    Preformatted(String),
    /// The text and the URL.
    Link(String, String),
    /// A link to a change.
    Button(String, String),
    Badge(String, Tone),
    /// The machine-readable and the displayed time. The script adds the local time.
    Time(String, String),
    /// The name and the value of a field.
    Field(String, String),
    /// Selects the entry with this id. With the words of the actions that do not apply to it.
    Checkbox(String, String),
    Sparkline(Sparkline),
    /// A percentage, shown beside the number that it illustrates.
    Bar(u64),
    /// An amount, its limit, and the percentage of the limit that is used.
    Meter(String, String, u64, Tone),
    /// The name of a field, and its value before, in and after the part that a search matched.
    Excerpt(String, String, String, String),
}

#[derive(Clone, Default, Template)]
#[template(path = "line.html", whitespace = "suppress")]
pub struct Line(pub Vec<Span>);

impl HtmlSafe for Line {}

/// Makes a [`Line`] of spans and strings.
macro_rules! spans {
    ($($span:expr),* $(,)?) => { $crate::html::Line(vec![$($span.into()),*]) };
}
pub(crate) use spans;

impl From<String> for Span {
    fn from(text: String) -> Self {
        Self::Text(text)
    }
}

impl From<&str> for Span {
    fn from(text: &str) -> Self {
        Self::Text(text.to_owned())
    }
}

impl From<u64> for Span {
    fn from(count: u64) -> Self {
        if count == 0 { Self::Muted("0".to_owned()) } else { Self::Text(human::count(count)) }
    }
}

impl From<BacklogState> for Span {
    fn from(state: BacklogState) -> Self {
        Self::Badge(state.name().to_owned(), Tone::of(state))
    }
}

/// An unknown value is shown as a dash.
impl<T: Into<Self>> From<Option<T>> for Span {
    fn from(known: Option<T>) -> Self {
        known.map_or_else(|| Self::Muted("–".to_owned()), Into::into)
    }
}

impl Span {
    pub fn link(text: &str, href: impl Into<String>) -> Self {
        Self::Link(text.to_owned(), href.into())
    }

    /// Today's times have no date.
    pub fn time(at: u64, now: u64) -> Self {
        let utc = human::utc(at);
        let today = utc.split_once(' ').filter(|_| at / DAY_MS == now / DAY_MS);
        Self::Time(
            format!("{}Z", utc.replace(' ', "T")),
            format!("{} UTC", today.map_or(&*utc, |(_, time)| time)),
        )
    }

    pub fn ago(at: u64, now: u64) -> Self {
        match at.saturating_sub(now) {
            ahead @ 5000.. => format!("in {}", human::duration(ahead)).into(),
            _ => format!("{} ago", human::duration(now.saturating_sub(at))).into(),
        }
    }
}

/// A name as it is shown. One that would be invisible gets quotes.
pub fn name(name: &Text) -> String {
    let shown = name.to_string();
    if shown.trim().is_empty() { format!("\"{shown}\"") } else { shown }
}

/// `node 1`, `nodes 1, 2 and 3`.
pub fn listed(noun: &str, items: &[impl ToString]) -> String {
    match &items.iter().map(ToString::to_string).collect::<Vec<_>>()[..] {
        [] => format!("no {noun}"),
        [one] => format!("{noun} {one}"),
        [others @ .., last] => format!("{noun}s {} and {last}", others.join(", ")),
    }
}

/// Formats a message from the node as a sentence. Text in backticks becomes code.
pub fn sentence(message: &str) -> Line {
    let mut text = message.trim_end_matches('.').to_owned();
    if !text.ends_with('?') {
        text.push('.');
    }
    if let Some(first) = text.get_mut(..1) {
        first.make_ascii_uppercase();
    }
    let span =
        |(place, part): (usize, &str)| if place % 2 == 1 { Span::Code(part.to_owned()) } else { part.into() };
    Line(text.split('`').enumerate().map(span).collect())
}
