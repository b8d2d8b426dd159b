//! Writes the outcomes of commands on values.

use bytes::Bytes;
use rivermark_commands::value::ValueOutcome;
use rivermark_types::{Score, number_text};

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
        ValueOutcome::Pairs(pairs) if writer.protocol() == Protocol::Resp2 => {
            write(ValueOutcome::Map(pairs), writer)
        }
        ValueOutcome::Pairs(pairs) => {
            writer.array(pairs.len());
            writer.items(pairs.into_iter(), bytes, |(field, value), writer| {
                writer.array(2);
                writer.bulk(&field);
                writer.bulk(&value);
            });
        }
        ValueOutcome::Mixed(items) => {
            writer.array(items.len());
            writer.items(items.into_iter(), bytes, write);
        }
        ValueOutcome::Text(text) => writer.bulk(&text),
        ValueOutcome::Integer(value) => writer.integer(value),
        ValueOutcome::Decimal(text) => writer.double_text(&String::from_utf8_lossy(&text)),
        ValueOutcome::Nil => writer.null(),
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

fn score_text(score: Score) -> String {
    number_text(score.get())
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
