//! Lua has one type of number, which `mlua` presents as two.

use mlua::Value;

pub(crate) fn number_of(value: &Value) -> Option<f64> {
    match value {
        Value::Integer(integer) => Some(*integer as f64),
        Value::Number(number) => Some(*number),
        _ => None,
    }
}

/// A number that can be an index of an array.
pub(crate) fn index_of(key: &Value) -> Option<usize> {
    number_of(key).filter(|number| *number >= 1.0 && number.fract() == 0.0).map(|number| number as usize)
}

/// A number as C's `%.{digits}g` prints it.
pub(crate) fn with_digits(number: f64, digits: usize) -> String {
    let scientific = format!("{number:.*e}", digits - 1);
    let Some((mantissa, exponent)) = scientific.split_once('e') else { return scientific.to_lowercase() };
    let exponent: i32 = exponent.parse().expect("Rust writes an integer");
    if (-4..digits as i32).contains(&exponent) {
        without_trailing_zeros(&format!("{number:.*}", (digits as i32 - 1 - exponent) as usize)).to_owned()
    } else {
        format!("{}e{exponent:+03}", without_trailing_zeros(mantissa))
    }
}

fn without_trailing_zeros(text: &str) -> &str {
    if text.contains('.') { text.trim_end_matches('0').trim_end_matches('.') } else { text }
}
