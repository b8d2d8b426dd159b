//! The password of the user `default`, and the variables that look as if they set it.

use anyhow::{Context, ensure};
use rivermark_input::text_file;

use super::{Config, Conflict, Secret};

const VARIABLE: &str = "RIVERMARK_REQUIREPASS";
const FILE_VARIABLE: &str = "RIVERMARK_REQUIREPASS_FILE";
/// Images of Redis and Valkey read these, or clients do. Each may also end with `_FILE`.
const LOOKALIKES: [&str; 8] = [
    "REDIS_PASSWORD",
    "REDIS_PASS",
    "REDIS_AUTH",
    "REDIS_REQUIREPASS",
    "REDISCLI_AUTH",
    "REQUIREPASS",
    "VALKEY_PASSWORD",
    "RIVERMARK_PASSWORD",
];
/// These variables hold flags for the server.
const FLAG_VARIABLES: [&str; 3] = ["REDIS_ARGS", "REDIS_EXTRA_FLAGS", "VALKEY_EXTRA_FLAGS"];

impl Config {
    /// Sets the passwords from their files. Only a node does that, because tools that read its configuration may lack the
    /// permission.
    ///
    /// # Errors
    /// The errors of [`Self::read_password`] and [`Self::read_second_password`].
    pub fn read_password_files(&self) -> anyhow::Result<()> {
        if let Some(password) = self.read_password()? {
            self.requirepass.set(password);
        }
        self.second_password.set(self.read_second_password()?);
        Ok(())
    }

    /// `None` if `requirepass-file` is not set.
    ///
    /// # Errors
    /// The file cannot be read, or has no password.
    pub fn read_password(&self) -> anyhow::Result<Option<Secret>> {
        let file = &self.requirepass_file;
        if file.as_os_str().is_empty() {
            return Ok(None);
        }
        let password = text_file::read_first_line(file)
            .with_context(|| format!("cannot read requirepass-file {}", file.display()))?;
        ensure!(
            !password.trim().is_empty(),
            "the first line of requirepass-file {} is blank: write the password there",
            file.display()
        );
        Ok(Some(Secret::new(password)))
    }

    /// Empty if there is none.
    ///
    /// # Errors
    /// The file exists, and cannot be read.
    pub fn read_second_password(&self) -> anyhow::Result<Secret> {
        let file = &self.requirepass_second_file;
        if file.try_exists().is_ok_and(|exists| !exists) {
            return Ok(Secret::default());
        }
        let password = text_file::read_first_line(file)
            .with_context(|| format!("cannot read requirepass-second-file {}", file.display()))?;
        Ok(if password.trim().is_empty() { Secret::default() } else { Secret::new(password) })
    }

    /// The passwords of `default` as long as the cluster stores no definition of it. Empty if it needs none.
    pub fn passwords(&self) -> Vec<String> {
        let Some(first) = self.requirepass.get().reveal().map(str::to_owned) else { return Vec::new() };
        let second = self.second_password.get().reveal().filter(|second| *second != first).map(str::to_owned);
        std::iter::once(first).chain(second).collect()
    }

    /// A warning if the environment suggests a password, although there is none. It has no value of a variable.
    pub fn ignored_password(&self) -> Option<String> {
        let variable = |name: &str| std::env::var_os(name).map(|value| value.to_string_lossy().into_owned());
        self.requirepass.get().reveal().is_none().then(|| ignored_among(&variable)).flatten()
    }

    /// What looks like a mistake in the passwords, with the fix. It reads their files, and shows no password.
    pub fn password_warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        let given = self.requirepass.get();
        if self.requirepass_file.as_os_str().is_empty() && given.reveal().is_some_and(is_padded) {
            warnings.push(
                "requirepass begins or ends with white space or a line break, which clients must send too"
                    .to_owned(),
            );
        }
        for (setting, file) in [
            ("requirepass-file", &self.requirepass_file),
            ("requirepass-second-file", &self.requirepass_second_file),
        ] {
            if let Some(mistake) = text_file::read(file).ok().and_then(|text| mistake_in(&text)) {
                warnings.push(format!("the first line of {setting} {} {mistake}", file.display()));
            }
        }
        warnings
    }

    pub(super) fn check_password(&self) -> Result<(), Conflict> {
        if self.requirepass.get().reveal().is_some() && !self.requirepass_file.as_os_str().is_empty() {
            return Err(("requirepass-file", "must be empty if requirepass is set".to_owned()));
        }
        let has_first =
            self.requirepass.get().reveal().is_some() || !self.requirepass_file.as_os_str().is_empty();
        if !has_first && !self.requirepass_second_file.as_os_str().is_empty() {
            return Err((
                "requirepass-second-file",
                "needs a first password: set requirepass-file too".to_owned(),
            ));
        }
        Ok(())
    }
}

/// Passwords are taken verbatim, but `echo` adds a line break, and in cmd.exe a space.
fn is_padded(password: &str) -> bool {
    password.trim() != password
}

/// Completes a sentence about the first line of a password file.
fn mistake_in(text: &str) -> Option<&'static str> {
    let mut lines = text.lines();
    let first = lines.next()?;
    let has_more = lines.any(|line| !line.trim().is_empty());
    if first.trim().is_empty() {
        has_more.then_some("is blank, and the later lines are ignored: write the password into the first")
    } else if is_padded(first) {
        Some("begins or ends with white space, which clients must send too")
    } else if first.starts_with('#') && has_more {
        Some("looks like a comment, but is the password: remove it if a later line was meant")
    } else {
        None
    }
}

fn ignored_among(variable: &dyn Fn(&str) -> Option<String>) -> Option<String> {
    let is_set = |name: &str| variable(name).is_some_and(|value| !value.trim().is_empty());
    let names = LOOKALIKES
        .into_iter()
        .flat_map(|name| [(name.to_owned(), VARIABLE), (format!("{name}_FILE"), FILE_VARIABLE)]);
    let flags = FLAG_VARIABLES
        .into_iter()
        .filter(|name| variable(name).is_some_and(|flags| flags.contains("requirepass")));
    let mut ignored =
        names.filter(|(name, _)| is_set(name)).chain(flags.map(|name| (name.to_owned(), VARIABLE)));
    if let Some((name, right)) = ignored.next() {
        return Some(format!("{name} is set, but protects nothing: set {right} instead"));
    }
    let blank =
        [VARIABLE, FILE_VARIABLE].into_iter().find(|name| variable(name).is_some() && !is_set(name))?;
    Some(format!("{blank} is empty, so it protects nothing: give it a value, or unset it"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_variable_that_protects_nothing_is_named_with_the_right_one() {
        for (name, value, expected) in [
            (
                "REDIS_PASSWORD",
                "hunter2",
                Some("REDIS_PASSWORD is set, but protects nothing: set RIVERMARK_REQUIREPASS instead"),
            ),
            ("RIVERMARK_PASSWORD", "hunter2", Some("set RIVERMARK_REQUIREPASS instead")),
            ("VALKEY_PASSWORD_FILE", "/run/secrets/a", Some("set RIVERMARK_REQUIREPASS_FILE instead")),
            ("REDIS_ARGS", "--requirepass hunter2", Some("REDIS_ARGS is set")),
            ("RIVERMARK_REQUIREPASS", "", Some("is empty")),
            ("REDIS_ARGS", "--appendonly yes", None),
            ("REDIS_PASSWORD", " \n", None),
        ] {
            let warning = ignored_among(&|asked| (asked == name).then(|| value.to_owned()));
            assert_eq!(warning.is_some(), expected.is_some(), "{name}");
            assert!(
                warning.zip(expected).is_none_or(|(it, text)| it.contains(text) && !it.contains("hunter2")),
                "{name}"
            );
        }
    }

    #[test]
    fn a_password_file_has_a_first_line_that_is_not_blank() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        for (text, expected) in
            [("p w\n", Some("p w")), ("\u{feff}\"p\"\r\n", Some("\"p\"")), ("", None), (" \np", None)]
        {
            std::fs::write(&file, text).expect("written");
            let config = Config { requirepass_file: file.path().to_owned(), ..Config::default() };
            assert_eq!(config.read_password_files().is_ok(), expected.is_some(), "{text:?}");
            assert_eq!(config.requirepass.get().reveal(), expected);
        }
    }

    #[test]
    fn both_password_files_get_the_same_warnings() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        let path = || file.path().to_owned();
        let configs = [
            Config { requirepass_file: path(), ..Config::default() },
            Config { requirepass_second_file: path(), ..Config::default() },
        ];
        for (text, expected) in [
            ("hunter2 \r\n", Some("white space")),
            ("\u{feff}\thunter2", Some("white space")),
            ("# of the shop\nhunter2\n", Some("comment")),
            ("\nhunter2\n", Some("is blank")),
            ("#hunter2\r\n\r\n", None),
            ("hunter 2\nnotes\n", None),
            (" \n", None),
        ] {
            std::fs::write(&file, text).expect("written");
            for warnings in configs.iter().map(Config::password_warnings) {
                assert_eq!(warnings.len(), usize::from(expected.is_some()), "{text:?}");
                let warning = warnings.concat();
                assert!(
                    warning.contains(expected.unwrap_or_default()) && !warning.contains("hunter"),
                    "{warning}"
                );
            }
        }
    }

    #[test]
    fn a_second_password_counts_while_its_file_has_one() {
        let directory = tempfile::tempdir().expect("a directory");
        let file = directory.path().join("second");
        let config = Config { requirepass_second_file: file.clone(), ..Config::default() };
        assert_eq!(config.check_password().expect_err("there is no first").0, "requirepass-second-file");
        config.requirepass.set(Secret::new("old"));
        let passwords = || config.read_password_files().map(|()| config.passwords().join(" ")).ok();
        assert_eq!(passwords().as_deref(), Some("old"));
        for (text, expected) in [("\u{feff}new\r\n", "old new"), (" \n", "old"), ("old", "old"), ("", "old")]
        {
            std::fs::write(&file, text).expect("written");
            assert_eq!(passwords().as_deref(), Some(expected), "{text:?}");
        }
        std::fs::remove_file(&file).expect("removed");
        std::fs::create_dir(&file).expect("created");
        assert_eq!(passwords(), None);
    }
}
