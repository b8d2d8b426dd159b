//! Keeps a password that was typed in the wrong place out of messages, because they may end up in a log.

use clap::error::{ContextKind, ContextValue, Error, ErrorKind};
use rivermark_input::{CONFIG_VARIABLE, CONTEXT_VARIABLE, password};
use rivermark_output::HIDDEN;

/// Any message may repeat a URL that was given instead of a file or a name.
pub fn hide_on_stderr() {
    let variables = [CONFIG_VARIABLE, CONTEXT_VARIABLE].into_iter().filter_map(std::env::var_os);
    let values = std::env::args_os().skip(1).chain(variables).map(|word| {
        let word = word.to_string_lossy();
        let flag_and_value = word.strip_prefix("--").and_then(|flag| flag.split_once('='));
        flag_and_value.map_or(&*word, |(_, value)| value).to_owned()
    });
    rivermark_output::hide(values.filter(|value| password::is_in_url(value)).collect());
}

/// Clap prints its errors itself. They repeat a misplaced argument, such as a second URL without `--to`.
pub fn hide_in_usage_error(error: Error) -> Error {
    let may_have_password = |argument: &str| match error.kind() {
        _ if follows_password_flag(argument) => true,
        // In the rules of a user, `>` and `<` precede a password.
        ErrorKind::UnknownArgument | ErrorKind::InvalidSubcommand => {
            password::may_be_in_address(argument) || argument.starts_with(['>', '<'])
        }
        // Times and conditions have colons too.
        _ => {
            password::is_in_url(argument)
                || argument.rsplit_once('@').is_some_and(|(login, _)| login.contains(':'))
        }
    };
    for kind in [ContextKind::InvalidArg, ContextKind::InvalidValue, ContextKind::InvalidSubcommand] {
        if let Some(ContextValue::String(argument)) = error.get(kind)
            && may_have_password(argument)
        {
            let message = error.to_string().replace(argument, HIDDEN);
            return Error::raw(error.kind(), message.trim_start_matches("error: "));
        }
    }
    error
}

/// Flags such as `--save-password` take no value, but look as if they did.
fn follows_password_flag(argument: &str) -> bool {
    let words: Vec<_> = std::env::args_os().map(|word| word.to_string_lossy().into_owned()).collect();
    let separate = words.windows(2).map(|pair| (pair[0].as_str(), pair[1].as_str()));
    let mut pairs = separate.chain(words.iter().filter_map(|word| word.split_once('=')));
    // Clap names only the first letter of what looks like short flags.
    !argument.is_empty()
        && !argument.starts_with("--")
        && pairs.any(|(flag, value)| flag.ends_with("-password") && value.starts_with(argument))
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;
    use crate::args::Arguments;

    #[test]
    fn a_misplaced_address_is_repeated_only_if_it_has_no_password() {
        for (line, is_repeated) in [
            ("import old rediss://ann:sesame@new", false),
            ("import old new,Password=sesame", false),
            ("import --since redis://old?pass=sesame", false),
            ("import --since ann:sesame@old", false),
            (":sesame@old", false),
            ("import old redis://sesame@new:6379", false),
            ("import old redis://sesame:6379", true),
        ] {
            let words = ["rivermark"].into_iter().chain(line.split(' '));
            let error =
                hide_in_usage_error(Arguments::command().try_get_matches_from(words).expect_err(line));
            assert_eq!(
                (error.to_string().contains("sesame"), error.exit_code()),
                (is_repeated, 2),
                "{error}"
            );
        }
    }
}
