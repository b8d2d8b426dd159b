//! Passwords are stored as SHA-256, as in Redis. They should be long and random (ACL GENPASS), so they need
//! no slow hash, and logging in stays cheap.

use rivermark_cluster::users::{PasswordHash, Passwords};
use sha2::{Digest, Sha256};
use subtle::{Choice, ConstantTimeEq};

pub fn hash(password: &[u8]) -> PasswordHash {
    PasswordHash(Sha256::digest(password).into())
}

/// Parses a hash, which must be written as 64 lower-case hexadecimal digits.
pub fn parse_hash(text: &[u8]) -> Option<PasswordHash> {
    let mut bytes = [0; 32];
    if text.len() != 2 * bytes.len() {
        return None;
    }
    for (byte, &[high, low]) in bytes.iter_mut().zip(text.as_chunks().0) {
        *byte = digit(high)? << 4 | digit(low)?;
    }
    Some(PasswordHash(bytes))
}

/// Formats a hash as 64 lower-case hexadecimal digits.
pub fn hash_text(hash: &PasswordHash) -> String {
    hash.0.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Whether the user can log in with this password.
pub fn is_accepted(passwords: &Passwords, given: &[u8]) -> bool {
    match passwords {
        Passwords::NoPass => true,
        Passwords::AnyOf(accepted) => {
            let given = hash(given);
            // The time must not reveal which hash matches, or how much of it.
            accepted.iter().fold(Choice::from(0), |found, one| found | one.0.ct_eq(&given.0)).into()
        }
    }
}

fn digit(text: u8) -> Option<u8> {
    match text {
        b'0'..=b'9' => Some(text - b'0'),
        b'a'..=b'f' => Some(text - b'a' + 10),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PW_HASH: &str = "30c952fab122c3f9759f02a6d95c3758b246b4fee239957b2d4fee46e26170c4";

    #[test]
    fn hashes_match_redis() {
        assert_eq!(hash_text(&hash(b"pw")), PW_HASH);
        assert_eq!(parse_hash(PW_HASH.as_bytes()), Some(hash(b"pw")));
        for bad in
            [&PW_HASH[1..], &PW_HASH.to_uppercase(), &PW_HASH.replace('3', "g"), "", &format!("{PW_HASH}0")]
        {
            assert_eq!(parse_hash(bad.as_bytes()), None, "{bad}");
        }
    }

    #[test]
    fn any_of_several_passwords_is_accepted_and_nothing_else() {
        let two = Passwords::AnyOf(vec![hash(b"one"), hash(b"two")]);
        assert!(is_accepted(&two, b"one") && is_accepted(&two, b"two"));
        for wrong in ["", "on", "oneone", "One", "onetwo"] {
            assert!(!is_accepted(&two, wrong.as_bytes()), "{wrong}");
        }
        assert!(!is_accepted(&Passwords::AnyOf(Vec::new()), b""));
        assert!(is_accepted(&Passwords::NoPass, b"whatever"));
    }
}
