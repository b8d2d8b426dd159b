//! The arithmetic of INCRBYFLOAT. Redis uses C's `long double`, which differs between architectures. This is that of x86-64, in
//! software, so that all replicas store the same digits.

use rivermark_commands::Rejection;
use rivermark_commands::command::BoundedIncrement;
use rustc_apfloat::Float;
use rustc_apfloat::ieee::X87DoubleExtended as LongDouble;

use super::member::Text;

/// As in Redis. It holds every finite number.
const TEXT_BYTES_MAX: usize = 5 * 1024;
const DECIMALS: usize = 17;
const ONE: u128 = 10_u128.pow(DECIMALS as u32);
/// The stored exponent of a number that equals its significand.
const EXPONENT_OF_INTEGERS: i32 = 16_383 + 63;

/// A missing text counts as 0.
pub(crate) fn sum(current: Option<&[u8]>, by: &[u8], not_a_number: Rejection) -> Result<Text, Rejection> {
    let by = parse(by).ok_or(Rejection::NotAFloat)?;
    let current = current.map_or(Some(LongDouble::ZERO), parse).ok_or(not_a_number)?;
    let sum = (current + by).value;
    if sum.is_finite() { Ok(format(sum).as_bytes().into()) } else { Err(Rejection::SumNotFinite) }
}

/// For INCREX: whether the number is to be stored, and the number with what was added to it.
pub(crate) fn sum_within(
    current: Option<&[u8]>,
    arguments: &BoundedIncrement,
) -> Result<(bool, [String; 2]), Rejection> {
    let parse_or =
        |text: Option<&[u8]>, default| text.map_or(Some(default), parse).ok_or(Rejection::NotAFloat);
    let largest = LongDouble::largest();
    // An infinite bound is no bound, and the parser has refused one on the wrong side.
    let bound = |text, default| parse_or(text, default).map(|it| if it.is_finite() { it } else { default });
    let current = parse_or(current, LongDouble::ZERO)?;
    let sum = (current + parse_or(Some(&arguments.by), LongDouble::ZERO)?).value;
    let nearest =
        sum.max(bound(arguments.min.as_deref(), -largest)?).min(bound(arguments.max.as_deref(), largest)?);
    let is_stored = nearest == sum || arguments.saturates;
    let number = if is_stored { nearest } else { current };
    let added = (number - current).value;
    if !added.is_finite() {
        return Err(Rejection::SumNotFinite);
    }
    Ok((is_stored, [format(number), format(added)]))
}

fn parse(text: &[u8]) -> Option<LongDouble> {
    let text = std::str::from_utf8(text).ok().filter(|text| text.len() < TEXT_BYTES_MAX)?;
    if text.parse::<f64>().ok()?.is_nan() {
        return None;
    }
    if !text.bytes().any(|byte| byte.is_ascii_digit()) {
        return Some(LongDouble::INFINITY);
    }
    text.parse().ok().filter(|number: &LongDouble| number.is_finite())
}

/// As `%.17Lf` prints it, without trailing zeros.
fn format(number: LongDouble) -> String {
    let significand = u128::from(number.to_bits() as u64);
    let exponent = (number.to_bits() >> 64 & 0x7fff) as i32 - EXPONENT_OF_INTEGERS;
    let digits = if exponent >= 0 {
        shifted_left(significand, exponent.unsigned_abs())
    } else {
        let scaled = shifted_right(significand * ONE, exponent.unsigned_abs().min(127));
        format!("{}.{:0DECIMALS$}", scaled / ONE, scaled % ONE)
            .trim_end_matches('0')
            .trim_end_matches('.')
            .to_owned()
    };
    if number.is_negative() && digits != "0" { format!("-{digits}") } else { digits }
}

/// Rounds to the nearest integer, and a tie to the even one.
fn shifted_right(number: u128, bits: u32) -> u128 {
    let is_odd = number >> bits & 1;
    (number + (1 << (bits - 1)) - 1 + is_odd) >> bits
}

/// In decimal. The result may have thousands of digits.
fn shifted_left(number: u128, mut bits: u32) -> String {
    // The digits to the base `ONE`, the lowest first.
    let mut limbs = vec![number % ONE, number / ONE];
    while bits > 0 {
        let step = bits.min(56);
        let mut carry = 0;
        for limb in &mut limbs {
            let shifted = (*limb << step) + carry;
            *limb = shifted % ONE;
            carry = shifted / ONE;
        }
        limbs.push(carry);
        bits -= step;
    }
    let digits: String = limbs.iter().rev().map(|limb| format!("{limb:0DECIMALS$}")).collect();
    digits.trim_start_matches('0').to_owned()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn add(current: &str, by: &str) -> Result<String, Rejection> {
        let sum = sum(Some(current.as_bytes()), by.as_bytes(), Rejection::FieldNotAFloat)?;
        Ok(String::from_utf8_lossy(&sum).into_owned())
    }

    #[test]
    fn sums_have_the_digits_of_redis_on_x86() {
        for (current, by, expected) in [
            ("0.1", "0.2", "0.3"),
            ("10.50", "0.1", "10.6"),
            ("5.0e3", "2.0e2", "5200"),
            ("1000", "0.1", "1000.09999999999999998"),
            ("-1e-30", "0", "0"),
            ("-.5", "+1.", "0.5"),
            ("-1e30", "0", "-1000000000000000000024696061952"),
        ] {
            assert_eq!(add(current, by).as_deref(), Ok(expected));
        }
        assert_eq!(add("1", "inf"), Err(Rejection::SumNotFinite));
        assert_eq!(add("1e4932", "1e4932"), Err(Rejection::SumNotFinite));
        assert_eq!(add(" 1", "1"), Err(Rejection::FieldNotAFloat));
        assert_eq!(add("1", "nan"), Err(Rejection::NotAFloat));
    }

    proptest! {
        #[test]
        fn every_sum_can_be_read_again(text in "[-+]?[0-9]{0,30}\\.?[0-9]{0,30}(e[-+]?([0-9]{0,5}|[0-9]{9,25}))?") {
            if let Ok(sum) = add("0", &text) {
                prop_assert!(add(&sum, "0").is_ok());
            }
        }
    }
}
