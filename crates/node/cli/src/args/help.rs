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

/// Clap repeats a misplaced argument, such as a second URL without `--to`, and the message may end up in a log.
pub fn hide_password(error: Error) -> Error {
    for kind in [ContextKind::InvalidArg, ContextKind::InvalidValue, ContextKind::InvalidSubcommand] {
        if let Some(ContextValue::String(argument)) = error.get(kind)
            && may_have_password(argument)
        {
            let message = error.to_string().replace(argument, "(an address with a login)");
            return Error::raw(error.kind(), message.trim_start_matches("error: "));
        }
    }
    error
}

fn may_have_password(argument: &str) -> bool {
    let address = argument.to_ascii_lowercase();
    // Some clients take the word before the `@` of a URL for a password, even without a colon.
    address.rsplit_once('@').is_some_and(|(start, _)| start.contains(':'))
        || ["auth=", "pass=", "password="].iter().any(|name| address.contains(name))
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
    fn a_misplaced_address_is_repeated_only_if_it_has_no_password() {
        for (line, is_repeated) in [
            ("import old rediss://ann:sesame@new", false),
            ("import old new,Password=sesame", false),
            ("import --since redis://old?pass=sesame", false),
            (":sesame@old", false),
            ("import old redis://sesame@new:6379", false),
            ("import old redis://sesame:6379", true),
        ] {
            let words = ["rivermark"].into_iter().chain(line.split(' '));
            let error = hide_password(Arguments::command().try_get_matches_from(words).expect_err(line));
            assert_eq!(
                (error.to_string().contains("sesame"), error.exit_code()),
                (is_repeated, 2),
                "{error}"
            );
        }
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
