//! Adjustments to clap's help and errors.

use clap::Command;
use clap::builder::{Resettable, StyledStr};
use clap::error::{ContextKind, ContextValue, Error, ErrorKind};
use rivermark_config::{NodeSetting, redis_conf};

use super::examples::EXAMPLES;

/// The subcommands of the first help page, with the everyday ones first.
const GROUPS: [(&str, &[&str]); 7] = [
    ("Run and test", &["dev", "server", "chaos"]),
    ("Look", &["top", "streams", "groups", "queues", "peek", "keys", "get", "channels"]),
    ("Change", &["add", "consume", "ack", "trim", "seek", "delete", "policy", "dead-letters"]),
    ("Operate", &["cluster", "doctor", "health", "context", "backup", "restore", "import"]),
    ("Share", &["users", "usage", "limits", "clients", "logins"]),
    ("Recover and erase", &["promote", "lost-writes", "fork", "erase-deleted"]),
    ("Other", &["bench", "secret", "completions", "man-pages", "help"]),
];

/// Lists the subcommands under titles, which clap cannot do. They stay one paragraph, where scripts look for them.
pub fn group_subcommands(program: Command) -> Command {
    let width = GROUPS.iter().flat_map(|(_, names)| *names).map(|name| name.len()).max().unwrap_or(0);
    let line = |name: &&str| {
        let about = match program.find_subcommand(name) {
            Some(subcommand) => subcommand.get_about().map(ToString::to_string).unwrap_or_default(),
            None => "Print this message or the help of a subcommand".to_owned(),
        };
        format!("  {name:width$}  {about}\n")
    };
    let group =
        |(title, names): (&str, &[&str])| format!(" {title}:\n{}", String::from_iter(names.iter().map(line)));
    let listing = format!("Commands:\n{}\nOptions:\n{{options}}", GROUPS.map(group).concat());
    program.help_template(template(&listing, EXAMPLES))
}

/// What replaces a flag of redis-server that `rivermark server` does not have.
pub fn advice_for_redis_flag(error: &Error) -> Option<String> {
    let ContextValue::String(flag) = error.get(ContextKind::InvalidArg)? else { return None };
    let name = flag.strip_prefix("--").filter(|_| error.kind() == ErrorKind::UnknownArgument)?;
    let advice = match NodeSetting::find(name) {
        Some(_) => format!(
            "set it in the file of --config, or as RIVERMARK_{}",
            name.to_uppercase().replace('-', "_")
        ),
        None => redis_conf::advice(name)?,
    };
    Some(format!("there is no flag {flag}: {advice}"))
}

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
    let template = template("{all-args}", &examples.join("\n\n"));
    let prose = (!prose.is_empty()).then(|| StyledStr::from(prose.join("\n\n")));
    command.help_template(template).after_help(Resettable::from(prose))
}

fn template(arguments: &str, examples: &str) -> String {
    format!("{{about-with-newline}}\n{{usage-heading}} {{usage}}\n\n{arguments}\n\n{examples}{{after-help}}")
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
    fn the_first_page_lists_every_subcommand_once() {
        let mut program = group_subcommands(keep_examples_whole(Arguments::command()));
        let help = program.render_help().to_string();
        let mut listed: Vec<&str> = GROUPS.iter().flat_map(|(_, names)| *names).copied().collect();
        assert!(listed.iter().all(|name| help.contains(&format!("\n  {name} "))), "{help}");
        let mut all: Vec<&str> = program.get_subcommands().map(Command::get_name).collect();
        listed.sort_unstable();
        all.sort_unstable();
        assert_eq!(listed, all);
    }

    #[test]
    fn a_flag_of_redis_gets_advice() {
        let advice = |flag: &str| {
            let parsed = Arguments::command().try_get_matches_from(["rivermark", "server", flag, "yes"]);
            advice_for_redis_flag(&parsed.expect_err(flag)).unwrap_or_default()
        };
        assert!(advice("--appendonly").contains("Every write is synced"));
        assert!(advice("--save=60").contains("Snapshots are automatic"));
        assert!(advice("--requirepass").ends_with("RIVERMARK_REQUIREPASS"));
        assert_eq!(advice("--prot"), "");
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
