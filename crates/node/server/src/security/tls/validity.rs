//! Reads the end of a certificate's validity, which rustls checks but does not reveal.

use yasna::tags::TAG_UTCTIME;
use yasna::{ASN1Result, Tag, parse_der};

/// Seconds since 1970. `None` if the bytes are not an X.509 certificate.
pub fn expiry(certificate: &[u8]) -> Option<i64> {
    let signed = elements(elements(certificate).ok()?.first()?).ok()?;
    let has_version = tag(signed.first()?).ok()? == Tag::context(0);
    // The serial number, the algorithm and the issuer come before the validity.
    let end = elements(signed.get(3 + usize::from(has_version))?).ok()?.pop()?;
    let time = parse_der(&end, |reader| match reader.lookahead_tag()? {
        TAG_UTCTIME => Ok(*reader.read_utctime()?.datetime()),
        _ => Ok(*reader.read_generalized_time()?.datetime()),
    });
    Some(time.ok()?.unix_timestamp())
}

fn elements(sequence: &[u8]) -> ASN1Result<Vec<Vec<u8>>> {
    parse_der(sequence, |reader| reader.collect_sequence_of(|element| element.read_der()))
}

fn tag(element: &[u8]) -> ASN1Result<Tag> {
    parse_der(element, |reader| Ok(reader.read_tagged_der()?.tag()))
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, KeyPair, date_time_ymd};

    use super::*;

    #[test]
    fn both_notations_of_time_are_read() {
        // Years from 2050 on have another notation.
        for (year, seconds) in [(2030, 1_893_456_000), (2050, 2_524_608_000)] {
            let mut parameters = CertificateParams::default();
            parameters.not_after = date_time_ymd(year, 1, 1);
            let certificate = parameters.self_signed(&KeyPair::generate().expect("a key")).expect("signed");
            let bytes = certificate.der();
            assert_eq!(expiry(bytes), Some(seconds));
            assert!((0..bytes.len()).all(|end| expiry(&bytes[..end]).is_none()));
        }
    }
}
