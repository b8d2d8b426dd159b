//! Certificates and keys in PEM files, as editors, shells and deployment templates leave them.

use std::io;

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use crate::text_file::{BYTE_ORDER_MARK, decode};

/// The first bytes of a DER sequence with a length of one or two more bytes.
const DER_STARTS: [[u8; 2]; 2] = [[0x30, 0x81], [0x30, 0x82]];

/// Returns all certificates in the contents of a file.
///
/// # Errors
/// There is none, or one is damaged.
pub fn certificates(contents: &[u8]) -> io::Result<Vec<CertificateDer<'static>>> {
    let text = normalize(contents);
    let all: Vec<_> =
        CertificateDer::pem_slice_iter(text.as_bytes()).collect::<Result<_, _>>().map_err(damaged)?;
    if all.is_empty() { Err(missing("certificate", "x509", contents)) } else { Ok(all) }
}

/// Returns the first private key in the contents of a file.
///
/// # Errors
/// There is none, or it is damaged or encrypted.
pub fn private_key(contents: &[u8]) -> io::Result<PrivateKeyDer<'static>> {
    let text = normalize(contents);
    let key = PrivateKeyDer::pem_slice_iter(text.as_bytes()).next();
    match key {
        Some(Ok(key)) => Ok(key),
        _ if text.contains("ENCRYPTED") => {
            Err(invalid("the key is encrypted: decrypt it with `openssl pkey`"))
        }
        Some(Err(error)) => Err(damaged(error)),
        None => Err(missing("private key", "pkey", contents)),
    }
}

/// The parser silently skips a block whose first line does not begin exactly with `-----BEGIN`. That happens after a byte
/// order mark, also in the middle of files that were concatenated, and with indentation or line ends written as `\n`.
fn normalize(contents: &[u8]) -> String {
    // The comments between blocks may have any encoding.
    let text = decode(contents).unwrap_or_else(|| String::from_utf8_lossy(contents).into_owned());
    let text = text.replace(BYTE_ORDER_MARK, "").replace("\\r", "\n").replace("\\n", "\n");
    let text = text.replace("----------BEGIN", "-----\n-----BEGIN");
    text.split(['\r', '\n']).flat_map(|line| [line.trim(), "\n"]).collect()
}

fn missing(what: &str, openssl_command: &str, contents: &[u8]) -> io::Error {
    if contents.first_chunk().is_some_and(|start| DER_STARTS.contains(start)) {
        return invalid(format!(
            "it is binary, not PEM: convert it with `openssl {openssl_command} -inform DER`"
        ));
    }
    invalid(format!("it contains no {what} in PEM format, which begins with -----BEGIN"))
}

fn damaged(error: rustls::pki_types::pem::Error) -> io::Error {
    invalid(format!("its PEM data is damaged or truncated: {error}"))
}

fn invalid(message: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, message.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_block_is_lost_however_the_files_were_saved_and_joined() {
        let [first, second] =
            ["a", "b"].map(|name| rcgen::generate_simple_self_signed([name.to_owned()]).expect("made"));
        let blocks = [first.cert.pem(), second.cert.pem(), first.signing_key.serialize_pem()];
        let changes: [fn(&str) -> Vec<u8>; 8] = [
            |block| block.into(),
            |block| format!("\u{feff}{}", block.replace('\n', "\r\n")).into(),
            |block| block.replace('\n', "\r").into(),
            |block| block.trim_end().into(),
            |block| format!("  {}", block.replace('\n', " \n  ")).into(),
            |block| block.replace('\n', "\\n").into(),
            |block| [b"subject=M\xfcller\n", block.as_bytes()].concat(),
            |block| format!("\u{feff}{block}").encode_utf16().flat_map(u16::to_le_bytes).collect(),
        ];
        for (number, change) in changes.iter().enumerate() {
            let joined: Vec<u8> = blocks.iter().flat_map(|block| change(block)).collect();
            let expected = [first.cert.der().clone(), second.cert.der().clone()];
            assert_eq!(certificates(&joined).expect("two"), expected, "change {number}");
            assert_eq!(private_key(&joined).expect("a key").secret_der(), first.signing_key.serialize_der());
        }
    }

    #[test]
    fn errors_give_a_hint() {
        let made = rcgen::generate_simple_self_signed(["a".to_owned()]).expect("made");
        let encrypted = made.signing_key.serialize_pem().replace("PRIVATE", "ENCRYPTED PRIVATE");
        for (error, hint) in [
            (certificates(made.cert.der()).err(), "openssl x509 -inform DER"),
            (certificates(&made.cert.pem().as_bytes()[..100]).err(), "truncated"),
            (private_key(made.cert.pem().as_bytes()).err(), "no private key"),
            (private_key(encrypted.as_bytes()).err(), "decrypt it"),
        ] {
            assert!(error.is_some_and(|error| error.to_string().contains(hint)), "{hint}");
        }
    }
}
