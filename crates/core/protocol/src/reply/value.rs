//! Writes the outcomes of commands on values.

use bytes::Bytes;
use rivermark_commands::value::ValueOutcome;
use rivermark_types::Score;

use crate::resp::{Protocol, ReplyWriter};

pub(super) fn write(outcome: ValueOutcome, writer: &mut ReplyWriter<'_>) {
    let bulk: fn(Bytes, &mut ReplyWriter<'_>) = |text, writer| writer.bulk(&text);
    let bytes = outcome.text_bytes();
    match outcome {
        ValueOutcome::Array(items) => {
            writer.array(items.len());
            writer.items(items.into_iter(), bytes, |item, writer| match item {
                Some(text) => writer.bulk(&text),
                None => writer.null(),
            });
        }
        ValueOutcome::Set(members) => {
            writer.set(members.len());
            writer.items(members.into_iter(), bytes, bulk);
        }
        ValueOutcome::Map(pairs) => {
            writer.map(pairs.len());
            writer.items(pairs.into_iter(), bytes, |(field, value), writer| {
                writer.bulk(&field);
                writer.bulk(&value);
            });
        }
        ValueOutcome::Score(score) => writer.double_text(&score_text(score)),
        ValueOutcome::Scored(members) if writer.protocol() == Protocol::Resp3 => {
            writer.array(members.len());
            writer.items(members.into_iter(), bytes, |member, writer| flat(vec![member], 0, writer));
        }
        ValueOutcome::Scored(members) => flat(members, bytes, writer),
        ValueOutcome::Popped(member) => flat(Vec::from_iter(member), bytes, writer),
        ValueOutcome::Page { cursor, items } => {
            writer.array(2);
            writer.bulk_integer(cursor);
            writer.array(items.len());
            writer.items(items.into_iter(), bytes, bulk);
        }
    }
}

fn flat(members: Vec<(Bytes, Score)>, bytes: usize, writer: &mut ReplyWriter<'_>) {
    writer.array(2 * members.len());
    writer.items(members.into_iter(), bytes, |(name, score), writer| {
        writer.bulk(&name);
        writer.double_text(&score_text(score));
    });
}

/// The shortest text that reads as the same number, with an exponent where Redis 7.2 and later use one.
fn score_text(score: Score) -> String {
    let value = score.get();
    if value.fract() == 0.0 && value.abs() <= (i64::MAX / 2) as f64 {
        return (value as i64).to_string();
    }
    let scientific = format!("{value:e}");
    let Some((mantissa, exponent)) = scientific.split_once('e') else { return scientific };
    let exponent: i32 = exponent.parse().expect("Rust writes an integer");
    let last_digit = exponent + 1 - mantissa.bytes().filter(u8::is_ascii_digit).count() as i32;
    let is_plain = if last_digit >= 0 { last_digit < 8 } else { last_digit > -7 || exponent.abs() < 4 };
    if is_plain { value.to_string() } else { format!("{mantissa}e{exponent:+}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scores_are_written_as_redis_writes_them() {
        for text in [
            "0",
            "-3",
            "1.5",
            "0.001",
            "1e-7",
            "1e+30",
            "inf",
            "-inf",
            "1700000000.123456",
            "1.7000000001234567e+9",
        ] {
            assert_eq!(score_text(Score::parse_number(text.as_bytes()).expect("a number")), text);
        }
    }
}
