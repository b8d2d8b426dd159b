//! Recordings for tests, written as `REQUEST => REPLY; …`, one second apart.
//!
//! A reply is `?` if there was none, and begins with `!` if the client did not get it. Values are `+text`, `-error`, `:1`,
//! `nil`, `[a b]`, `{key value}`, or a bare string.

use rivermark_oracle::observation::{FinalGroup, FinalPending, FinalStream};
use rivermark_oracle::operation::Entry;
use rivermark_protocol::Request;
use rivermark_resp::Reply;
use rivermark_types::EntryId;

use super::{Exchange, Origin, Recording, Session, digest};
use crate::clock::SECOND_NS;
use crate::verdict::final_state::{FinalState, IdempotenceWindow};

pub fn record(unique_field: Option<&str>, script: &str) -> Recording {
    record_into(Recording::new(unique_field.map(str::to_owned), None), script)
}

pub fn record_into(mut recording: Recording, script: &str) -> Recording {
    let mut session = Session::default();
    for (second, line) in (0..).zip(script.split(';')) {
        let (command, wire) = line.trim().split_once(" => ").expect("a request and a reply");
        let sent_ns = second * SECOND_NS;
        let was_received = !wire.starts_with(['?', '!']);
        let exchange =
            Exchange { origin: Origin::Program, node: 1, sent_ns, ended_ns: sent_ns + 1, was_received };
        let wire = (wire != "?").then(|| reply(wire.trim_start_matches('!')));
        session.record(&mut recording, exchange, &request(command), wire.as_ref());
    }
    recording
}

/// The stream `s` with entries such as `1-0 value, 2-0 value` in the field `f`, and with the pending entries of its group
/// `g`, such as `1-0 consumer`. It remembers two idempotent ids.
pub fn final_state(entries: &str, pending: &str) -> FinalState {
    fn pairs(list: &str) -> impl Iterator<Item = (EntryId, &str)> {
        let pairs = list.split(", ").filter_map(|pair| pair.split_once(' '));
        pairs.map(|(id, text)| (EntryId::parse(id.as_bytes(), 0).expect("an id"), text))
    }
    let entry =
        |(id, value): (_, &str)| Entry { id, payload: digest([&b"f"[..], value.as_bytes()].into_iter()) };
    let pending: Vec<_> = pairs(pending)
        .map(|(id, consumer)| FinalPending { id, consumer: consumer.to_owned(), delivery_count: 1 })
        .collect();
    let group = (!pending.is_empty()).then(|| {
        ("g".to_owned(), FinalGroup { pending, last_delivered: EntryId::MAX, ..FinalGroup::default() })
    });
    let stream =
        FinalStream { entries: pairs(entries).map(entry).collect(), groups: group.into_iter().collect() };
    let window = IdempotenceWindow { seconds: 100, ids: 2 };
    FinalState {
        streams: [("s".to_owned(), stream)].into(),
        windows: [("s".to_owned(), window)].into(),
        ..FinalState::default()
    }
}

pub fn request(text: &str) -> Request {
    Request::from_arguments(text.split(' '))
}

pub fn reply(text: &str) -> Reply {
    if let Some(error) = text.strip_prefix('-') {
        return Reply::Error(error.to_owned());
    }
    let spaced =
        ['[', ']', '{', '}'].iter().fold(text.to_owned(), |text, c| text.replace(*c, &format!(" {c} ")));
    value(&mut spaced.split_whitespace()).expect("a value")
}

fn value(words: &mut dyn Iterator<Item = &str>) -> Option<Reply> {
    Some(match words.next()? {
        "]" | "}" => return None,
        "[" => Reply::Array(std::iter::from_fn(|| value(words)).collect()),
        "{" => Reply::Map(std::iter::from_fn(|| Some((value(words)?, value(words)?))).collect()),
        "nil" => Reply::Null,
        word if word.starts_with('+') => Reply::Simple(word[1..].to_owned()),
        word if word.starts_with(':') => Reply::Integer(word[1..].parse().expect("a number")),
        word => Reply::Bulk(word.into()),
    })
}
