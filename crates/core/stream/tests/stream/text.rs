//! Keys and commands from text, as a client would send them.

use bytes::Bytes;
use rivermark_commands::Command;
use rivermark_protocol::commands::resolve;
use rivermark_protocol::{Parsed, Request};
use rivermark_types::{DatabaseIndex, StreamKey};

pub fn key(name: &str) -> StreamKey {
    StreamKey::new(DatabaseIndex::default(), Bytes::copy_from_slice(name.as_bytes()))
}

pub fn parse(text: &str) -> Parsed {
    let request = Request::from_arguments(text.split(' '));
    let parsed = resolve(&request).and_then(|spec| spec.parse(&request, DatabaseIndex::default()));
    parsed.unwrap_or_else(|error| panic!("{text}: {error}"))
}

pub fn command(text: &str) -> Command {
    match parse(text) {
        Parsed::Command(command) => command,
        Parsed::ReadGroup(read) => Command::XReadGroup(read.read),
        other => panic!("not a command: {other:?}"),
    }
}
