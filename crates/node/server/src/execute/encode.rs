//! Writes responses as RESP.

use std::time::Duration;

use rivermark_commands::Outcome;
use rivermark_commands::outcome::KeyType;
use rivermark_commands::value::ValueType;
use rivermark_inspect::status::{Message, Name};
use rivermark_protocol::reply::write_outcome;
use rivermark_protocol::{Frame, Output, Protocol, RedisVersion, ReplyError, ReplyWriter};

use crate::clients::Client;
use crate::cluster::reply::{Answer, AnsweredStep, Shape};
use crate::telemetry::Telemetry;
use crate::telemetry::refusals::{Cause, Refusal};

/// Writes the outcome of a command that a shard has not rejected. Returns the code if it is a script's error.
fn write(
    writer: &mut ReplyWriter<'_>,
    version: RedisVersion,
    shape: Shape,
    outcome: Outcome,
) -> Option<&'static str> {
    match (shape, outcome) {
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

/// Writes an error, and records it if it is a refusal. Returns its code.
#[cold]
fn write_error(
    writer: &mut ReplyWriter<'_>,
    error: &ReplyError,
    telemetry: &Telemetry,
    client: &Client,
) -> &'static str {
    writer.error(error);
    if let Some(cause) = Cause::of(error) {
        telemetry
            .refusals
            .record(&Refusal::new(cause, client.account().name()), Message::naming(Name::Any, error));
    }
    error.code()
}

/// Writes an answer that took `elapsed`. Returns the code if it is an error. The commands of a transaction are counted here.
pub fn write_answer(
    out: &mut Output,
    protocol: Protocol,
    client: &Client,
    shape: Shape,
    answer: Answer,
    telemetry: &Telemetry,
    elapsed: Duration,
) -> Option<&'static str> {
    let mut writer = out.writer(protocol);
    match answer {
        Answer::Frame(Frame::Error(error)) => Some(write_error(&mut writer, &error, telemetry, client)),
        Answer::Frame(frame) => {
            writer.frame(&frame);
            None
        }
        Answer::Outcome(Outcome::Rejected(rejection)) => {
            Some(write_error(&mut writer, &(&rejection).into(), telemetry, client))
        }
        Answer::Outcome(outcome) => write(&mut writer, client.redis_version, shape, outcome),
        Answer::Transaction(steps) => {
            writer.array(steps.len());
            // The commands are applied together, so each is counted with its share of the time.
            let share = elapsed / u32::try_from(steps.len()).unwrap_or(u32::MAX).max(1);
            for AnsweredStep { spec, protocol, shape, answer } in steps {
                let code = write_answer(out, protocol, client, shape, answer, telemetry, share);
                telemetry.stats.command(spec, 1, u64::from(code.is_some()), share);
                if let Some(code) = code {
                    telemetry.stats.error(code);
                }
            }
            None
        }
    }
}
