//! The form with the options of a policy, and the table of what it changes.

use rivermark_inspect::policy::{Options, PolicyOption, Value};
use rivermark_inspect::{Parameters, Text};

use crate::html::{Block, Form, Grid, Heading, Input, Row, spans};
use crate::views::policy::value;

/// What the form shows for a value. A browser would alter a name that is not plain text, so that is escaped.
fn shown(option: PolicyOption, value: &Value) -> Text {
    Text::of(option.typed(value).to_string())
}

/// Adds an input for each option, with what was typed before or else its value in `current`.
pub fn with_inputs(form: Form, current: &Options, typed: &Parameters) -> Form {
    current.0.iter().fold(form, |form, (option, value)| {
        let input = match value {
            Value::Flag(_) => Input::new("select", option.name(), option.name())
                .suggest(["yes", "no"].map(str::to_owned).into()),
            _ => Input::new("text", option.name(), option.name()).hint(example(*option)),
        };
        let text = typed.text(option.name()).unwrap_or_else(|| shown(*option, value));
        form.input(input.value(Some(text)).note(option.meaning()))
    })
}

fn example(option: PolicyOption) -> &'static str {
    match option {
        PolicyOption::AckWait => "such as 30s or 1h",
        PolicyOption::Backoff => "no wait",
        PolicyOption::MaxDeliver | PolicyOption::MaxPending | PolicyOption::Prefetch => "no limit",
        PolicyOption::RetainAge => "no limit, or such as 7d",
        PolicyOption::RetainBytes => "no limit, or such as 1gb",
        PolicyOption::OrderField => "no order, or such as customer",
        PolicyOption::Filter => "all entries",
        _ => "off",
    }
}

/// The options that were typed and differ from `current`.
pub fn changed(current: &Options, typed: &Parameters) -> Result<Options, String> {
    let mut changed = Options::default();
    for (option, value) in &current.0 {
        let Some(text) = typed.text(option.name()).filter(|text| *text != shown(*option, value)) else {
            continue;
        };
        let new = option.parse(&text).map_err(|error| format!("`{}`: {error}", option.name()))?;
        if new != *value {
            changed.0.insert(*option, new);
        }
    }
    Ok(changed)
}

pub fn differences(before: &Options, after: &Options) -> Block {
    let differs = |option: &PolicyOption| before.get(*option) != after.get(*option);
    let row = |option: PolicyOption| {
        Row::new(
            option.name(),
            [spans![option.name()], spans![value(option, before)], spans![value(option, after)]],
        )
    };
    let headings = [Heading::text("Option"), Heading::wide("Now"), Heading::wide("New")];
    Block::grid_or(Grid::new(headings, PolicyOption::all().filter(differs).map(row)), "No option changes.")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_differs_is_a_change() {
        let name = Options([(PolicyOption::DeadLetter, Value::Name(Some(Text::of(b"a\n\xff"))))].into());
        let current = Options::initial().and(&name);
        let typed =
            Parameters::parse(br"deadletter=a\n\xff&backoff=1s,+10s,+60s&prefetch=2&maxpending=&name=s");
        let expected = Options([(PolicyOption::Prefetch, Value::Number(2))].into());
        assert_eq!(changed(&current, &typed), Ok(expected));
        assert!(changed(&current, &Parameters::parse(b"ackwait=30")).unwrap_err().starts_with("`ackwait`: "));
    }
}
