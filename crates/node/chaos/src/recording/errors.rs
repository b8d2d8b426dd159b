//! The error replies that the program got. It may have hidden them.

use std::collections::BTreeMap;

use rivermark_protocol::Request;
use rivermark_protocol::commands::resolve;
use rivermark_resp::Reply as Wire;
use serde::Serialize;

const EXAMPLE_CHARS_MAX: usize = 100;
const NAME_CHARS_MAX: usize = 40;
/// A script can return any text as the code of an error. Further kinds are counted together.
const KINDS_MAX: usize = 100;

#[derive(Default)]
pub struct ErrorReplies {
    /// By code and command.
    kinds: BTreeMap<(String, String), ErrorReply>,
    /// When each CROSSSLOT came, and its command with the first keys.
    pub crossings: Vec<(u64, String)>,
}

/// The errors with one code, to one command.
#[derive(Clone, Debug, Serialize)]
pub struct ErrorReply {
    pub count: u64,
    pub command: String,
    /// The beginning of the first one.
    pub example: String,
}

impl ErrorReplies {
    /// `queued` are the commands of the transaction that the request ends, if any.
    pub fn record(&mut self, at_ns: u64, request: &Request, queued: &[Request], reply: &Wire) {
        for (request, reply) in queued.iter().zip(reply.items()) {
            self.record(at_ns, request, &[], reply);
        }
        let Wire::Error(error) = reply else { return };
        let command = match resolve(request) {
            Ok(spec) => spec.name.replace('|', " "),
            Err(_) => clipped(request.get(0).unwrap_or_default(), NAME_CHARS_MAX),
        };
        let mut command = command.to_uppercase();
        let mut code = clipped(error.split(' ').next().unwrap_or_default().as_bytes(), NAME_CHARS_MAX);
        if code == "CROSSSLOT" {
            let keys: Vec<String> = queued.iter().chain([request]).flat_map(keys).take(4).collect();
            self.crossings.push((at_ns, [&[command.clone()], &keys[..]].concat().join(" ")));
        }
        if self.kinds.len() >= KINDS_MAX && !self.kinds.contains_key(&(code.clone(), command.clone())) {
            code.clear();
            command = "other commands".to_owned();
        }
        let first = || ErrorReply {
            count: 0,
            command: command.clone(),
            example: clipped(error.as_bytes(), EXAMPLE_CHARS_MAX),
        };
        self.kinds.entry((code, command.clone())).or_insert_with(first).count += 1;
    }

    /// The most frequent come first.
    pub fn all(&self) -> Vec<ErrorReply> {
        let mut all: Vec<ErrorReply> = self.kinds.values().cloned().collect();
        all.sort_by_key(|kind| std::cmp::Reverse(kind.count));
        all
    }
}

fn keys(request: &Request) -> Vec<String> {
    let indexes = resolve(request).ok().and_then(|spec| spec.keys_of(request).ok());
    let names = indexes.into_iter().flatten().filter_map(|index| request.get(index));
    names.map(|name| clipped(name, NAME_CHARS_MAX)).collect()
}

fn clipped(text: &[u8], chars_max: usize) -> String {
    let text = String::from_utf8_lossy(text).replace(char::is_control, " ");
    match text.char_indices().nth(chars_max) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text,
    }
}
