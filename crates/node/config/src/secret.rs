//! The syntax of `cluster-secret`, and of the file that `cluster-secret-file` names.

use rivermark_input::text_file::BYTE_ORDER_MARK;

/// There are two while the secret is being changed.
pub const SECRETS_MAX: usize = 4;
const SECRET_LENGTH_MIN: usize = 16;

/// # Errors
/// The secret is invalid. The error does not show it.
pub fn check(text: &str) -> Result<(), String> {
    if secrets(text).any(|secret| secret.len() < SECRET_LENGTH_MIN) {
        return Err(format!(
            "must have at least {SECRET_LENGTH_MIN} characters without blanks: `rivermark secret` makes one"
        ));
    }
    if secrets(text).count() > SECRETS_MAX {
        return Err(format!("must not be more than {SECRETS_MAX}: the old one and the new will do"));
    }
    Ok(())
}

/// The secrets in a text, each with its byte order mark if it has one.
pub fn secrets(text: &str) -> impl Iterator<Item = &str> {
    text.split_whitespace().filter(|secret| !secret.trim_start_matches(BYTE_ORDER_MARK).is_empty())
}
