//! Tells a connection's replies from what is pushed to it as a subscriber.
//!
//! A subscription is confirmed once for each name, and in RESP2 confirmations and messages look like any other array.

use std::collections::BTreeSet;

use rivermark_protocol::commands::parse;
use rivermark_protocol::commands::parsed::{ConnectionCommand, Topic};
use rivermark_protocol::{Parsed, Request};
use rivermark_resp::Reply as Wire;
use rivermark_types::DatabaseIndex;

#[derive(Default)]
pub struct Subscriptions {
    /// By topic.
    names: [BTreeSet<Vec<u8>>; Topic::ALL.len()],
    /// How many more confirmations the last request gets.
    confirmations_due: usize,
    is_resp3: bool,
}

impl Subscriptions {
    /// Whether a frame answers `oldest`, the oldest request without a reply. Of a request's confirmations, the first does.
    pub fn is_reply(&mut self, frame: &Wire, oldest: Option<&Request>) -> bool {
        let command = oldest.and_then(connection_command);
        let confirmations = match &command {
            Some(ConnectionCommand::Unsubscribe(topic, names)) if names.is_empty() => {
                Some(self.names[*topic as usize].len())
            }
            Some(ConnectionCommand::Subscribe(_, names) | ConnectionCommand::Unsubscribe(_, names)) => {
                Some(names.len())
            }
            _ => None,
        };
        let is_subscriber = confirmations.is_some()
            || self.confirmations_due > 0
            || self.names.iter().any(|names| !names.is_empty());
        let words = match frame {
            Wire::Push(words) => words.as_slice(),
            Wire::Array(words) if is_subscriber && !self.is_resp3 => words.as_slice(),
            _ => {
                self.follow(command.filter(|_| !frame.is_error()), frame);
                return true;
            }
        };
        let [Wire::Bulk(kind), name, ..] = words else { return false };
        let (topic, is_added) = match kind.as_slice() {
            b"subscribe" => (Topic::Channel, true),
            b"psubscribe" => (Topic::Pattern, true),
            b"ssubscribe" => (Topic::ShardChannel, true),
            b"unsubscribe" => (Topic::Channel, false),
            b"punsubscribe" => (Topic::Pattern, false),
            b"sunsubscribe" => (Topic::ShardChannel, false),
            other => return other == b"pong",
        };
        if let Wire::Bulk(name) = name {
            let names = &mut self.names[topic as usize];
            _ = if is_added { names.insert(name.clone()) } else { names.remove(name) };
        }
        let is_first = self.confirmations_due == 0;
        let due = if is_first { confirmations.unwrap_or(0) } else { self.confirmations_due };
        self.confirmations_due = due.saturating_sub(1);
        is_first && confirmations.is_some()
    }

    fn follow(&mut self, accepted: Option<ConnectionCommand>, reply: &Wire) {
        match accepted {
            Some(ConnectionCommand::Reset) => *self = Self::default(),
            Some(ConnectionCommand::Hello(_)) => self.is_resp3 = matches!(reply, Wire::Map(_)),
            _ => {}
        }
    }
}

pub(super) fn connection_command(request: &Request) -> Option<ConnectionCommand> {
    // Parsing every XADD again would double the cost of recording.
    if request.get(0).is_some_and(|name| name.starts_with(b"X") || name.starts_with(b"x")) {
        return None;
    }
    match parse(request, DatabaseIndex::default()) {
        Ok(Parsed::Connection(command)) => Some(command),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::super::script::{reply, request};
    use super::*;

    /// All requests are sent at once. `>` marks a push frame, and `=` a frame that answers a request.
    #[test]
    fn each_request_gets_one_reply_among_the_messages() {
        for (requests, frames) in [
            (
                "SUBSCRIBE a b; SUBSCRIBE c; PING; UNSUBSCRIBE; LRANGE l 0 -1",
                "=[subscribe a :1]; [subscribe b :2]; [message a x]; =-NOPERM x; =[pong x]; [message b x]; \
                 =[unsubscribe b :1]; [unsubscribe a :0]; =[message a x]",
            ),
            (
                "HELLO 3; PSUBSCRIBE a*; LRANGE l 0 -1; XADD s * f v",
                "={proto :3}; =>[psubscribe a* :1]; =[message a x]; >[pmessage a* a x]; =1-0",
            ),
            (
                "UNSUBSCRIBE; UNSUBSCRIBE a b; XLEN s",
                "=[unsubscribe nil :0]; =[unsubscribe a :0]; [unsubscribe b :0]; =:0",
            ),
            (
                "SSUBSCRIBE a; RESET; LRANGE l 0 -1",
                "=[ssubscribe a :1]; [smessage a x]; =+RESET; =[smessage a x]",
            ),
        ] {
            let mut pending = requests.split("; ").map(request).peekable();
            let mut subscriptions = Subscriptions::default();
            for text in frames.split("; ") {
                let frame = match text.trim_start_matches('=').strip_prefix('>') {
                    Some(pushed) => Wire::Push(reply(pushed).items().to_vec()),
                    None => reply(text.trim_start_matches('=')),
                };
                let is_reply = subscriptions.is_reply(&frame, pending.peek());
                assert_eq!(is_reply, text.starts_with('='), "{text} after {requests}");
                pending.next_if(|_| is_reply);
            }
            assert!(pending.next().is_none(), "{requests}");
        }
    }
}
