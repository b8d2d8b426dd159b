//! The syntax of `cluster-secret`, and of the file that `cluster-secret-file` names.

use rivermark_input::text_file::BYTE_ORDER_MARK;

/// There are two during a rotation.
pub const SECRETS_MAX: usize = 4;
const SECRET_LENGTH_MIN: usize = 16;

/// # Errors
/// The secret is invalid. The error does not show it.
pub fn check(text: &str) -> Result<(), String> {
    if secrets(text).any(|secret| secret.len() < SECRET_LENGTH_MIN) {
        return Err(format!(
            "must have at least {SECRET_LENGTH_MIN} characters without spaces: generate one with `rivermark secret`"
        ));
    }
    if secrets(text).count() > SECRETS_MAX {
        return Err(format!(
            "must not list more than {SECRETS_MAX} secrets: a rotation only needs the old and the new one"
        ));
    }
    Ok(())
}

/// The secrets in a text, each with its byte order mark if it has one.
pub fn secrets(text: &str) -> impl Iterator<Item = &str> {
    text.split_whitespace().filter(|secret| !secret.trim_start_matches(BYTE_ORDER_MARK).is_empty())
}
