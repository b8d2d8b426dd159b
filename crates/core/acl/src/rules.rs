//! Applies the rules of ACL SETUSER to a user's definition. The grammar and the error texts are those of Redis 8, and
//! for databases those of Valkey 9.1.
//!
//! Either all rules apply or none: the first invalid one is reported, and the definition stays unchanged.

use bytes::Bytes;
use rivermark_cluster::User;
use rivermark_cluster::users::{Login, PasswordHash, Passwords, PayloadChecks, Selector};
use rivermark_protocol::resp::split_words;

use crate::password;
use crate::rule_fault::{RuleFault, has_blanks};
use crate::selector_rules;

/// Why a definition could not be changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RuleError {
    /// A `(` has no matching `)`.
    #[error("Unmatched parenthesis in acl selector starting at '{}'.", .0.escape_ascii())]
    Unmatched(Bytes),
    /// The word is not a rule, or the rule cannot be applied.
    #[error("Error in ACL SETUSER modifier '{}': {}", .0.escape_ascii(), .1)]
    Refused(Bytes, RuleFault),
}

/// Whether this is a valid user name. Listings separate names with spaces, so a name can't contain whitespace or NUL.
pub fn is_user_name(name: &[u8]) -> bool {
    !has_blanks(name)
}

/// Returns the definition after applying these rules.
///
/// # Errors
/// The first invalid rule.
pub fn apply(user: &User, words: &[Bytes]) -> Result<User, RuleError> {
    let mut changed = user.clone();
    for word in merge_selectors(words)? {
        apply_one(&mut changed, &word).map_err(|fault| RuleError::Refused(word, fault))?;
    }
    Ok(changed)
}

/// Joins selectors that were sent as several words, such as `( +xlen ~a )`.
fn merge_selectors(words: &[Bytes]) -> Result<Vec<Bytes>, RuleError> {
    let mut merged = Vec::with_capacity(words.len());
    let mut open: Option<(&Bytes, Vec<u8>)> = None;
    for word in words {
        let closes = word.last() == Some(&b')');
        match &mut open {
            Some((_, text)) => {
                text.push(b' ');
                text.extend_from_slice(word);
                if closes {
                    merged.push(Bytes::from(std::mem::take(text)));
                    open = None;
                }
            }
            None if word.first() == Some(&b'(') && !closes => open = Some((word, word.to_vec())),
            None => merged.push(word.clone()),
        }
    }
    match open {
        Some((start, _)) => Err(RuleError::Unmatched(start.clone())),
        None => Ok(merged),
    }
}

fn apply_one(user: &mut User, word: &[u8]) -> Result<(), RuleFault> {
    match word.to_ascii_lowercase().as_slice() {
        b"" => {}
        b"on" => user.login = Login::Enabled,
        b"off" => user.login = Login::Disabled,
        b"sanitize-payload" => user.payload_checks = PayloadChecks::Full,
        b"skip-sanitize-payload" => user.payload_checks = PayloadChecks::Skipped,
        b"nopass" => user.passwords = Passwords::NoPass,
        b"resetpass" => user.passwords = Passwords::default(),
        b"clearselectors" => user.selectors.clear(),
        b"reset" => *user = User::default(),
        _ => match word {
            [b'>', cleartext @ ..] => add_password(user, password::hash(cleartext)),
            [b'#', hash @ ..] => add_password(user, password::parse_hash(hash).ok_or(RuleFault::BadHash)?),
            [b'<', cleartext @ ..] => remove_password(user, password::hash(cleartext))?,
            [b'!', hash @ ..] => {
                remove_password(user, password::parse_hash(hash).ok_or(RuleFault::BadHash)?)?
            }
            [b'(', rules @ .., b')'] => user.selectors.push(selector(rules)?),
            _ => selector_rules::apply(&mut user.root, word)?,
        },
    }
    Ok(())
}

fn add_password(user: &mut User, hash: PasswordHash) {
    match &mut user.passwords {
        Passwords::AnyOf(hashes) if hashes.contains(&hash) => {}
        Passwords::AnyOf(hashes) => hashes.push(hash),
        Passwords::NoPass => user.passwords = Passwords::AnyOf(vec![hash]),
    }
}

fn remove_password(user: &mut User, hash: PasswordHash) -> Result<(), RuleFault> {
    let Passwords::AnyOf(hashes) = &mut user.passwords else { return Err(RuleFault::NoSuchPassword) };
    let at = hashes.iter().position(|known| *known == hash).ok_or(RuleFault::NoSuchPassword)?;
    hashes.remove(at);
    Ok(())
}

fn selector(rules: &[u8]) -> Result<Selector, RuleFault> {
    let words = split_words(rules).ok_or(RuleFault::Syntax)?;
    let mut selector = Selector::default();
    for word in words {
        selector_rules::apply(&mut selector, &word)?;
    }
    Ok(selector)
}
