//! Adjustments to clap's help and errors.

use clap::Command;
use clap::builder::{Resettable, StyledStr};
use clap::error::{ContextKind, ContextValue, Error, ErrorKind};

/// Keeps clap from wrapping the examples of every command, because half of a command cannot be pasted into a shell.
///
/// Clap wraps `after_help` but not the text of a template, so the examples move there. Prose stays, and is wrapped.
pub fn keep_examples_whole(command: Command) -> Command {
    let command = command.mut_subcommands(keep_examples_whole);
    let Some(text) = command.get_after_help().map(ToString::to_string) else { return command };
    let (examples, prose): (Vec<&str>, Vec<&str>) =
        text.split("\n\n").partition(|part| part.contains("\n  "));
    if examples.is_empty() {
        return command;
    }
    let template = format!(
        "{{about-with-newline}}\n{{usage-heading}} {{usage}}\n\n{{all-args}}\n\n{}{{after-help}}",
        examples.join("\n\n")
    );
    let prose = (!prose.is_empty()).then(|| StyledStr::from(prose.join("\n\n")));
    command.help_template(template).after_help(Resettable::from(prose))
}

/// Answers `rivermark status` with `cluster status`. Clap compares only names of one level, and would suggest `streams`.
pub fn suggest_nested(mut error: Error, program: &Command, first_argument: &str) -> Error {
    let is_unknown = error.kind() == ErrorKind::InvalidSubcommand
        && error.get(ContextKind::InvalidSubcommand)
            == Some(&ContextValue::String(first_argument.to_owned()));
    let parents = program.get_subcommands().filter(|parent| parent.find_subcommand(first_argument).is_some());
    // Whoever types `rivermark stream` does not want to delete one.
    let parents = parents.filter(|parent| parent.get_name() != "delete");
    let nested: Vec<String> =
        parents.map(|parent| format!("{} {first_argument}", parent.get_name())).collect();
    if is_unknown && first_argument != "help" && !nested.is_empty() {
        error.insert(ContextKind::SuggestedSubcommand, ContextValue::Strings(nested));
    }
    error
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;
    use crate::args::Arguments;

    #[test]
    fn examples_stay_whole_on_a_narrow_terminal() {
        let mut left = vec![(Arguments::command(), keep_examples_whole(Arguments::command()))];
        let mut examples = 0;
        while let Some((written, adjusted)) = left.pop() {
            left.extend(written.get_subcommands().cloned().zip(adjusted.get_subcommands().cloned()));
            let help = adjusted.term_width(40).render_long_help().to_string();
            let words = |text: &str| text.split_whitespace().collect::<Vec<_>>().join(" ");
            for line in written.get_after_help().map(ToString::to_string).unwrap_or_default().lines() {
                if line.starts_with("  ") {
                    examples += 1;
                    assert!(help.lines().any(|shown| shown == line), "{line}\n{help}");
                } else {
                    assert!(words(&help).contains(&words(line)), "{line}\n{help}");
                }
            }
        }
        assert!(examples > 50, "{examples}");
    }

    #[test]
    fn a_subcommand_without_its_parent_is_suggested_with_it() {
        for (typed, suggested) in
            [("status", "'cluster status'"), ("drain", "'cluster drain'"), ("stream", "'streams'")]
        {
            let mut program = Arguments::command();
            let error = program.try_get_matches_from_mut(["rivermark", typed]).expect_err(typed);
            let message = suggest_nested(error, &program, typed).to_string();
            assert!(
                message.lines().any(|line| line.contains("tip") && line.ends_with(suggested)),
                "{message}"
            );
        }
    }
}
