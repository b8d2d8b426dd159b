//! Reads password files, and recognizes addresses that contain a password, so that no message repeats one.

use std::path::Path;

use crate::text_file;

/// Names a file that takes the place of `RIVERMARK_PASSWORD`. Unlike a variable, a mounted file can change.
pub const FILE_VARIABLE: &str = "RIVERMARK_PASSWORD_FILE";

/// Returns the first line of the file that [`FILE_VARIABLE`] names, if that is set.
///
/// # Errors
/// The errors of [`read_file`].
pub fn read_file_of_variable() -> Result<Option<String>, String> {
    let file = std::env::var_os(FILE_VARIABLE).filter(|file| !file.is_empty());
    file.map(|file| read_file(FILE_VARIABLE, file.as_ref())).transpose()
}

/// Returns the first line of the file that a flag names.
///
/// # Errors
/// The message does not name a missing file, because that name may be the password itself.
pub fn read_file(flag: &str, file: &Path) -> Result<String, String> {
    if file.try_exists().is_ok_and(|exists| !exists) {
        return Err(format!(
            "the file given with {flag} does not exist. Give the name of a file whose first line is the password"
        ));
    }
    text_file::read_first_line(file)
        .map_err(|error| format!("cannot read {flag} {}: {error}", file.display()))
}

/// Whether the text is a URL or a connection string with a login. Keys such as `user:ann@example.com` are not.
pub fn is_in_url(text: &str) -> bool {
    let text = text.to_ascii_lowercase();
    // Some clients take the word before the `@` of a URL for a password, even without a colon.
    text.rsplit_once('@').is_some_and(|(login, host)| login.contains("://") || host.contains(':'))
        || ["auth=", "pass=", "password="].iter().any(|name| text.contains(name))
}

/// Like [`is_in_url`], for a text that is probably an address. Anything but a port after the first colon may be a password.
pub fn may_be_in_address(text: &str) -> bool {
    let rest = text.split_once("://").map_or(text, |(_, rest)| rest);
    let after_ipv6 = rest.strip_prefix('[').and_then(|rest| Some(rest.split_once(']')?.1)).unwrap_or(rest);
    let is_port_and_database = |text: &str| text.chars().all(|it| it.is_ascii_digit() || it == '/');
    is_in_url(text) || after_ipv6.split_once(':').is_some_and(|(_, rest)| !is_port_and_database(rest))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_and_plain_addresses_are_not_taken_for_logins() {
        for (text, expected) in [
            ("redis://secret@host", [true, true]),
            ("ann:secret@host:6379", [true, true]),
            ("host,Password=secret", [true, true]),
            ("host:6379:secret", [false, true]),
            ("[::1]:6379:1234", [false, true]),
            ("user:ann@example.com", [false, true]),
            ("redis://[::1]:6379/3", [false, false]),
            ("/etc/rivermark/node.toml", [false, false]),
        ] {
            assert_eq!([is_in_url(text), may_be_in_address(text)], expected, "{text}");
        }
    }
}
