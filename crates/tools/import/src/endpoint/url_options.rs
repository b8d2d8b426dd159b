//! The parameters that client libraries accept behind the `?` of a URL. No message has a parameter's value.

use anyhow::{Context, bail, ensure};

/// A parameter with one of these in its name may change the server, the database, the login or TLS.
const SIGNIFICANT: [&str; 16] = [
    "ssl",
    "tls",
    "cert",
    "verify",
    "secure",
    "ca_",
    "cafile",
    "auth",
    "user",
    "pass",
    "credential",
    "token",
    "db",
    "database",
    "sentinel",
    "host",
];

const HIDDEN_NAME: &str = "(hidden, as it may be part of the password: write & in a password as %26)";

#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct UrlOptions {
    pub database: Option<i64>,
    pub user: Option<String>,
    pub password: Option<String>,
    pub uses_tls: Option<bool>,
    /// The names of the parameters that have no effect.
    pub ignored: Vec<String>,
    pub has_password_parameter: bool,
}

impl UrlOptions {
    /// Adds a parameter to what the rest of the URL says.
    pub fn add(&mut self, name: &str, value: &str) -> anyhow::Result<()> {
        // Otherwise it may be the rest of a password.
        let is_name = name.chars().all(|letter| letter.is_ascii_alphanumeric() || "_-.[]".contains(letter));
        ensure!(is_name, "what follows its `?` is no list of parameters");
        // An unknown name may be the rest of a password that has an `&`.
        let shown = if self.has_password_parameter { HIDDEN_NAME } else { name };
        let is_consistent = match name.to_ascii_lowercase().as_str() {
            "db" | "database" | "dbindex" => {
                let number: u16 = value.parse().ok().with_context(|| format!("`{name}` must be a number"))?;
                set(&mut self.database, number.into())
            }
            "user" | "username" => set(&mut self.user, value.to_owned()),
            "pass" | "password" => {
                self.has_password_parameter = true;
                set(&mut self.password, value.to_owned())
            }
            "ssl" | "tls" => match value.to_ascii_lowercase().as_str() {
                "true" | "yes" | "on" | "1" => set(&mut self.uses_tls, true),
                "false" | "no" | "off" | "0" => set(&mut self.uses_tls, false),
                _ => bail!("`{name}` must be true or false"),
            },
            other if SIGNIFICANT.iter().any(|part| other.contains(part)) => {
                bail!(
                    "the parameter `{shown}` is not supported. Remove it, and see --help for the flags of TLS and databases"
                )
            }
            _ => {
                self.ignored.push(shown.to_owned());
                true
            }
        };
        ensure!(
            is_consistent,
            "the parameter `{name}` contradicts the rest of the URL. Remove one of the two"
        );
        Ok(())
    }
}

/// Returns false if the option has another value already.
fn set<T: PartialEq>(option: &mut Option<T>, value: T) -> bool {
    let is_consistent = option.as_ref().is_none_or(|old| *old == value);
    *option = Some(value);
    is_consistent
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_ignored_parameter_is_named_unless_it_follows_the_password() {
        let mut options = UrlOptions::default();
        for (name, value) in [("timeout", "5"), ("password", "open"), ("sesame", "")] {
            options.add(name, value).expect(name);
        }
        assert_eq!(options.ignored, ["timeout", HIDDEN_NAME]);
    }
}
