//! Writes responses as RESP.

use std::time::Duration;

use rivermark_commands::Outcome;
use rivermark_commands::outcome::KeyType;
use rivermark_commands::value::ValueType;
use rivermark_protocol::reply::write_outcome;
use rivermark_protocol::{Frame, Output, Protocol, RedisVersion, ReplyError, ReplyWriter};

use crate::cluster::reply::{Answer, AnsweredStep, Shape};
use crate::telemetry::stats::Stats;

/// Writes the outcome of a shard. Returns the code if it is an error.
fn write(
    writer: &mut ReplyWriter<'_>,
    version: RedisVersion,
    shape: Shape,
    outcome: Outcome,
) -> Option<&'static str> {
    match (shape, outcome) {
        (_, Outcome::Rejected(rejection)) => {
            return write_frame(writer, &Frame::Error((&rejection).into()));
        }
        (Shape::Encoding, Outcome::KeyType(kind)) if let Some(name) = encoding(kind) => {
            writer.bulk(name.as_bytes())
        }
        (Shape::Encoding, _) => writer.null(),
        (Shape::Plain, Outcome::Script(script)) => {
            let code = ReplyError::code_of_encoded(&script.reply);
            write_outcome(Outcome::Script(script), version, writer);
            return code;
        }
        (Shape::Plain, outcome) => write_outcome(outcome, version, writer),
    }
    None
}

/// The name that Redis has for the encoding of a large key of this type.
pub fn encoding(kind: KeyType) -> Option<&'static str> {
    match kind {
        KeyType::None => None,
        KeyType::Stream => Some("stream"),
        KeyType::Value(ValueType::String) => Some("raw"),
        KeyType::Value(ValueType::Hash | ValueType::Set) => Some("hashtable"),
        KeyType::Value(ValueType::SortedSet) => Some("skiplist"),
        KeyType::Value(ValueType::List) => Some("quicklist"),
    }
}

/// Writes a reply that is known. Returns the code if it is an error.
fn write_frame(writer: &mut ReplyWriter<'_>, frame: &Frame) -> Option<&'static str> {
    writer.frame(frame);
    match frame {
        Frame::Error(error) => Some(error.code()),
        _ => None,
    }
}

/// Writes an answer that took `elapsed`. Returns the code if it is an error. The commands of a transaction are counted here.
pub fn write_answer(
    out: &mut Output,
    protocol: Protocol,
    version: RedisVersion,
    shape: Shape,
    answer: Answer,
    stats: &Stats,
    elapsed: Duration,
) -> Option<&'static str> {
    let mut writer = out.writer(protocol);
    match answer {
        Answer::Frame(frame) => write_frame(&mut writer, &frame),
        Answer::Outcome(outcome) => write(&mut writer, version, shape, outcome),
        Answer::Transaction(steps) => {
            writer.array(steps.len());
            // The commands are applied together, so each is counted with its share of the time.
            let share = elapsed / u32::try_from(steps.len()).unwrap_or(u32::MAX).max(1);
            for AnsweredStep { spec, protocol, shape, answer } in steps {
                let code = write_answer(out, protocol, version, shape, answer, stats, share);
                stats.command(spec, 1, u64::from(code.is_some()), share);
                if let Some(code) = code {
                    stats.error(code);
                }
            }
            None
        }
    }
}
