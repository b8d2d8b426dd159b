//! Paths that begin with `~`. No shell expands it in a file, a variable or `--flag=~/x`.

use std::any::TypeId;
use std::path::{Path, PathBuf};

use clap::Command;
use clap::builder::{PathBufValueParser, TypedValueParser};

/// Replaces a leading `~` by `$HOME`. A path that exists as it is written stays: earlier releases created a directory
/// named `~`, and a node must still find its data there.
///
/// # Errors
/// `HOME` is not set, or the path names another user's home directory.
pub fn expand(path: PathBuf) -> Result<PathBuf, String> {
    if !path.as_os_str().as_encoded_bytes().starts_with(b"~") || path.symlink_metadata().is_ok() {
        return Ok(path);
    }
    let home = std::env::var_os("HOME").filter(|home| !home.is_empty());
    in_home(&path, home.as_deref().map(Path::new))
}

fn in_home(path: &Path, home: Option<&Path>) -> Result<PathBuf, String> {
    match (path.strip_prefix("~"), home) {
        (Ok(rest), Some(home)) => Ok(home.join(rest)),
        (Ok(_), None) => Err("`~` stands for $HOME, which is not set: write the full path".to_owned()),
        (Err(_), _) => Err(format!("`~name` is not expanded: write the full path, or ./{}", path.display())),
    }
}

/// Applies [`expand`] to every path argument of a command and its subcommands.
pub fn expand_arguments(command: Command) -> Command {
    let expanding = |argument: clap::Arg| {
        if argument.get_value_parser().type_id() == TypeId::of::<PathBuf>() {
            // Shell completions depend on the hint, which clap derives only from its own parser.
            let hint = argument.get_value_hint();
            argument.value_parser(PathBufValueParser::new().try_map(expand)).value_hint(hint)
        } else {
            argument
        }
    };
    command.mut_args(expanding).mut_subcommands(expand_arguments)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_own_home_directory_is_expanded() {
        let expanded = |path: &str| in_home(Path::new(path), Some(Path::new("/home/ann")));
        assert_eq!(
            ["~", "~/data"].map(expanded),
            ["/home/ann", "/home/ann/data"].map(|path| Ok(path.into()))
        );
        assert!(expanded("~bob/data").is_err_and(|error| error.contains("./~bob/data")));
        assert!(in_home(Path::new("~/data"), None).is_err_and(|error| error.contains("HOME")));
        assert_eq!(expand("a/~/b".into()), Ok("a/~/b".into()));
    }
}
