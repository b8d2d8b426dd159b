//! Sizes as people write them: `100`, `5mb`, `1.5gb`, `2 GB`, `2GiB`, `512Mi`. Case does not matter.
//!
//! This is here and not with the other parsers in `rivermark-input`, because the metadata machine's settings need it.

/// What `kb`, `mb`, `gb` and so on mean. In both conventions, `k` is 1000, and `ki` and `kib` are 1024.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Units {
    /// Powers of 1024, as in redis.conf. For amounts of memory and disk space.
    Redis,
    /// Powers of 1000. For transfer rates.
    Si,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SizeError {
    Invalid,
    /// The size does not fit into 64 bits.
    TooLarge,
}

/// Returns the number of bytes, rounded down.
///
/// # Errors
/// See [`SizeError`]. A fraction without a unit is invalid, since the unit was probably forgotten. So is a size that
/// rounds down to zero, which often means "no limit".
pub fn parse(text: &str, units: Units) -> Result<u64, SizeError> {
    let text = text.trim();
    let number = text.trim_end_matches(|c: char| c.is_ascii_alphabetic());
    let unit = unit_bytes(&text[number.len()..], units).ok_or(SizeError::Invalid)?;
    let (digits, exponent) = decimal(number.trim_end()).ok_or(SizeError::Invalid)?;
    let scale = 10u128.checked_pow(exponent.unsigned_abs()).ok_or(SizeError::TooLarge)?;
    let scaled = digits.checked_mul(unit).ok_or(SizeError::TooLarge)?;
    let bytes = if exponent < 0 { scaled / scale } else { scaled.saturating_mul(scale) };
    let is_rounded = exponent < 0 && scaled % scale != 0;
    // In much of the world, `1.000` is a thousand.
    if (is_rounded && (unit == 1 || bytes == 0)) || (unit == 1 && exponent == -3) {
        return Err(SizeError::Invalid);
    }
    u64::try_from(bytes).map_err(|_| SizeError::TooLarge)
}

fn unit_bytes(unit: &str, units: Units) -> Option<u128> {
    let unit = unit.to_ascii_lowercase();
    if matches!(unit.as_str(), "" | "b" | "byte" | "bytes") {
        return Some(1);
    }
    let (prefix, suffix) = unit.split_at(1);
    let base: u128 = match (suffix, units) {
        ("", _) | ("b", Units::Si) => 1000,
        ("i" | "ib", _) | ("b", Units::Redis) => 1024,
        _ => return None,
    };
    Some(base.pow("kmgtp".find(prefix)? as u32 + 1))
}

/// Reads `1.5`, `1_000` or `129e6` exactly, as digits and a power of ten. A comma is rejected: `1,500` is ambiguous.
fn decimal(text: &str) -> Option<(u128, i32)> {
    let text = text.strip_prefix('+').unwrap_or(text).replace('_', "");
    let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((&text, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let digits = [whole, fraction].concat();
    if digits.is_empty() || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let exponent = exponent.parse::<i32>().ok()?.checked_sub(i32::try_from(fraction.len()).ok()?)?;
    Some((digits.parse().unwrap_or(u128::MAX), exponent))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn units_have_the_meaning_of_their_origin() {
        for (text, redis, si) in [
            ("100", 100, 100),
            ("1_000 bytes", 1000, 1000),
            ("1k", 1000, 1000),
            ("1kb", 1024, 1000),
            ("2 GB", 2 << 30, 2_000_000_000),
            ("1.5gb", 3 << 29, 1_500_000_000),
            ("0.1kb", 102, 100),
            ("2GiB", 2 << 30, 2 << 30),
            ("512Mi", 512 << 20, 512 << 20),
            ("1tb", 1 << 40, 1_000_000_000_000),
            ("129e6", 129_000_000, 129_000_000),
            ("1.073741824e+09", 1 << 30, 1 << 30),
            ("0.0mb", 0, 0),
            ("18446744073709551615", u64::MAX, u64::MAX),
        ] {
            assert_eq!((parse(text, Units::Redis), parse(text, Units::Si)), (Ok(redis), Ok(si)), "{text}");
        }
    }

    #[test]
    fn ambiguous_sizes_are_rejected() {
        for text in [
            "", "gb", ".", "-1", "1.5", "1,5gb", "1,500", "1.000", "0.0001k", "1 gbit", "1 2", "1e", "50%",
            "inf", "1é",
        ] {
            assert_eq!(parse(text, Units::Redis), Err(SizeError::Invalid), "{text}");
        }
        for text in ["18446744073709551616", "99999999999gb", "1e400", &"9".repeat(50)] {
            assert_eq!(parse(text, Units::Redis), Err(SizeError::TooLarge), "{text}");
        }
    }

    proptest! {
        #[test]
        fn nothing_panics(text in "[0-9+._ eé-]{0,45}[a-zA-Z]{0,3}") {
            let _ = parse(&text, Units::Redis);
        }
    }
}
