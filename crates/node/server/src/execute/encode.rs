//! Writes responses as RESP.

use rivermark_commands::Outcome;
use rivermark_commands::outcome::KeyType;
use rivermark_commands::value::ValueType;
use rivermark_protocol::commands::CommandSpec;
use rivermark_protocol::reply::write_outcome;
use rivermark_protocol::{Frame, Output, Protocol, RedisVersion, ReplyWriter};
use rivermark_shards::Unavailable;

use crate::cluster::reply::{Answer, AnsweredStep, Shape, reply_error};

/// Writes the answer of a shard. Returns the code if it is an error.
pub fn write(
    writer: &mut ReplyWriter<'_>,
    version: RedisVersion,
    shape: Shape,
    result: Result<Outcome, Unavailable>,
) -> Option<&'static str> {
    match (shape, result) {
        (_, Err(error)) => {
            let error = reply_error(error);
            writer.error(&error);
            return Some(error.code());
        }
        (_, Ok(Outcome::Rejected(rejection))) => {
            return write_frame(writer, &Frame::Error((&rejection).into()));
        }
        (Shape::Encoding, Ok(Outcome::KeyType(kind))) if let Some(name) = encoding(kind) => {
            writer.bulk(name.as_bytes())
        }
        (Shape::Encoding, Ok(_)) => writer.null(),
        (Shape::Plain, Ok(outcome)) => write_outcome(outcome, version, writer),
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
pub fn write_frame(writer: &mut ReplyWriter<'_>, frame: &Frame) -> Option<&'static str> {
    writer.frame(frame);
    match frame {
        Frame::Error(error) => Some(error.code()),
        _ => None,
    }
}

/// Writes an answer. Returns the code if it is an error. For every command of a transaction, `each` gets the
/// command and its code.
pub fn write_answer(
    out: &mut Output,
    protocol: Protocol,
    version: RedisVersion,
    shape: Shape,
    answer: Answer,
    each: &mut dyn FnMut(&'static CommandSpec, Option<&'static str>),
) -> Option<&'static str> {
    let mut writer = out.writer(protocol);
    match answer {
        Answer::Frame(frame) => write_frame(&mut writer, &frame),
        Answer::Outcome(outcome) => write(&mut writer, version, shape, Ok(outcome)),
        Answer::Transaction(steps) => {
            writer.array(steps.len());
            for AnsweredStep { spec, protocol, shape, answer } in steps {
                let code = write_answer(out, protocol, version, shape, answer, each);
                each(spec, code);
            }
            None
        }
    }
}
