//! SLOWLOG: the requests that took longer than `slowlog-log-slower-than`.
//!
//! A request needs no timer of its own. Its duration is that of the run in which it went to the shards, from submission
//! to answer, which includes the disks and the quorum. The arguments that the log would show are kept until the request
//! is answered. Their size is bounded, because a large request is clipped before it runs.

use std::borrow::Cow;
use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use rivermark_inspect::Text;
use rivermark_inspect::logs::SlowCommand;
use rivermark_protocol::commands::CommandSpec;
use rivermark_protocol::{Frame, Request};
use rivermark_types::limits::{
    SLOW_LOG_ARGUMENT_BYTES_MAX, SLOW_LOG_ARGUMENTS_MAX, SLOW_LOG_REQUEST_BYTES_KEPT,
};

use crate::clients::Client;
use crate::process::clock::unix_time;

/// Bounds the time under the lock when every command of a busy node is slow.
const SUMMARIES_SEARCHED_MAX: usize = 16;

/// The arguments that are kept until a request is answered, in case it turns out to be slow.
#[derive(Debug)]
pub enum SlowLogArgs {
    /// The request itself, which is clipped only if it turns out to be slow.
    Request(&'static CommandSpec, Request),
    /// The arguments of a large request, clipped.
    Clipped(Request),
    /// The call of a script, with its SHA1.
    WithScript(Box<(SlowLogArgs, Bytes)>),
}

impl SlowLogArgs {
    pub fn keep(spec: &'static CommandSpec, request: Request) -> Self {
        if request.bytes_held() > SLOW_LOG_REQUEST_BYTES_KEPT {
            Self::Clipped(clipped(spec, request))
        } else {
            Self::Request(spec, request)
        }
    }

    fn into_arguments(self) -> Request {
        match self {
            Self::Request(spec, request) => clipped(spec, request),
            Self::Clipped(arguments) => arguments,
            Self::WithScript(call) => call.0.into_arguments(),
        }
    }

    fn script(&self) -> Option<Bytes> {
        if let Self::WithScript(call) = self { Some(Bytes::copy_from_slice(&call.1)) } else { None }
    }
}

/// The request as the slow log shows it. Placeholders replace secrets, and the tails of long arguments and long
/// argument lists.
fn clipped(spec: &CommandSpec, request: Request) -> Request {
    let is_shown_whole = |(index, argument): (usize, &[u8])| {
        argument.len() <= SLOW_LOG_ARGUMENT_BYTES_MAX && !spec.is_secret(&request, index)
    };
    let is_long = request.len() > SLOW_LOG_ARGUMENTS_MAX;
    // Every command of a busy node may be slow, so the usual one costs a single copy.
    if !is_long && request.iter().enumerate().all(is_shown_whole) {
        return request.detached();
    }
    let visible = if is_long { SLOW_LOG_ARGUMENTS_MAX - 1 } else { request.len() };
    let arguments = request.iter().take(visible).enumerate().map(|(index, argument)| {
        match argument.split_at_checked(SLOW_LOG_ARGUMENT_BYTES_MAX) {
            _ if spec.is_secret(&request, index) => Cow::Borrowed(&b"(redacted)"[..]),
            None | Some((_, [])) => Cow::Borrowed(argument),
            Some((kept, left)) => {
                [kept, format!("... ({} more bytes)", left.len()).as_bytes()].concat().into()
            }
        }
    });
    let more = is_long.then(|| format!("... ({} more arguments)", request.len() - visible));
    Request::from_arguments(arguments.chain(more.map(|more| more.into_bytes().into())))
}

#[derive(Clone, Debug)]
struct Entry {
    id: u64,
    unix_s: u64,
    micros: u64,
    script: Option<Bytes>,
    arguments: Request,
    client: Arc<ClientIdentity>,
}

#[derive(Debug)]
struct ClientIdentity {
    address: SocketAddr,
    name: Bytes,
    user: Bytes,
}

#[derive(Debug, Default)]
pub struct SlowLog {
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// The id of the next entry. It counts all slow requests, including those that are not kept.
    next_id: u64,
    /// Latest first.
    entries: VecDeque<Entry>,
    /// What the console shows, latest first: one entry for a whole pipeline, and the number of its other commands. A
    /// single pipeline can displace everything else from `entries`.
    summaries: VecDeque<(Entry, u64)>,
}

impl State {
    /// A long pipeline is answered in several parts. Those within one second share a summary, which shows the slowest.
    fn summarize(&mut self, entry: &Entry, others: u64) {
        let mut recent = self
            .summaries
            .iter_mut()
            .take_while(|(known, _)| known.unix_s == entry.unix_s)
            .take(SUMMARIES_SEARCHED_MAX);
        match recent
            .find(|(known, count)| others > 0 && *count > 0 && known.client.address == entry.client.address)
        {
            Some((known, count)) => {
                *count += 1 + others;
                if entry.micros > known.micros {
                    *known = entry.clone();
                }
            }
            None => self.summaries.push_front((entry.clone(), others)),
        }
    }

    fn truncate(&mut self, length_max: usize) {
        self.entries.truncate(length_max);
        self.summaries.truncate(length_max);
    }
}

impl SlowLog {
    /// Adds requests of one connection that took equally long, in their order. If there are more than
    /// `length_max`, the others are only counted.
    pub fn record(&self, slow: Vec<SlowLogArgs>, elapsed: Duration, client: &Client, length_max: usize) {
        let skipped = slow.len().saturating_sub(length_max);
        let (unix_s, _) = unix_time();
        let info = client.info();
        let sender = Arc::new(ClientIdentity {
            address: client.peer(),
            user: info.account.name().clone(),
            name: info.name,
        });
        let entries: Vec<_> = slow
            .into_iter()
            .skip(skipped)
            .map(|args| Entry {
                id: 0,
                unix_s,
                micros: u64::try_from(elapsed.as_micros()).unwrap_or(u64::MAX),
                script: args.script(),
                arguments: args.into_arguments(),
                client: Arc::clone(&sender),
            })
            .collect();
        let mut state = self.state.lock();
        if let Some(entry) = entries.first() {
            state.summarize(entry, (skipped + entries.len() - 1) as u64);
        }
        state.next_id += skipped as u64;
        for entry in entries {
            let id = state.next_id;
            state.next_id += 1;
            state.entries.push_front(Entry { id, ..entry });
        }
        state.truncate(length_max);
    }

    /// SLOWLOG GET: the latest entries, at most `count`.
    pub fn latest(&self, count: usize) -> Frame {
        let state = self.state.lock();
        Frame::Array(state.entries.iter().take(count).map(Entry::frame).collect())
    }

    /// Like [`Self::latest`], for the console: a pipeline counts as one command.
    pub fn commands(&self, count: usize) -> Vec<SlowCommand> {
        let command = |(entry, others): &(Entry, u64)| SlowCommand {
            at: entry.unix_s * 1000,
            micros: entry.micros,
            words: entry.words().map(Text).collect(),
            client: format!("{} {}", entry.client.address, Text(entry.client.name.clone())),
            user: Text(entry.client.user.clone()),
            others: *others,
            script: entry.script.clone().map(Text),
        };
        self.state.lock().summaries.iter().take(count).map(command).collect()
    }

    /// SLOWLOG LEN.
    pub fn length(&self) -> usize {
        self.state.lock().entries.len()
    }

    /// SLOWLOG RESET. The ids are not reset.
    pub fn reset(&self) {
        self.state.lock().truncate(0);
    }

    /// Deletes the oldest entries after `slowlog-max-len` has changed.
    pub fn shorten(&self, length_max: usize) {
        self.state.lock().truncate(length_max);
    }
}

impl Entry {
    fn words(&self) -> impl Iterator<Item = Bytes> {
        (0..).map_while(|index| self.arguments.bytes(index))
    }

    fn frame(&self) -> Frame {
        Frame::Array(vec![
            Frame::Integer(self.id.cast_signed()),
            Frame::Integer(self.unix_s.cast_signed()),
            Frame::Integer(self.micros.cast_signed()),
            Frame::Array(self.words().map(Frame::Bulk).collect()),
            Frame::text(self.client.address.to_string()),
            Frame::Bulk(self.client.name.clone()),
        ])
    }
}

#[cfg(test)]
mod tests {
    use rivermark_protocol::commands::table;

    use super::*;

    fn logged(words: &[&str]) -> Vec<String> {
        let request = Request::from_arguments(words);
        let name = words[0].to_lowercase();
        let spec = table::find_full(name.as_bytes()).expect("a command");
        clipped(spec, request).iter().map(|text| String::from_utf8_lossy(text).into_owned()).collect()
    }

    #[test]
    fn arguments_are_shown_up_to_their_bounds() {
        let longest = "x".repeat(SLOW_LOG_ARGUMENT_BYTES_MAX);
        let longer = format!("{longest}yz");
        assert_eq!(logged(&["XDEL", &longest, "1-1"])[1], longest);
        assert_eq!(logged(&["XDEL", &longer, "1-1"])[1], format!("{longest}... (2 more bytes)"));
        let mut many = vec!["DEL"; SLOW_LOG_ARGUMENTS_MAX];
        assert_eq!(logged(&many), many);
        many.push("last");
        let clipped = logged(&many);
        assert_eq!(clipped.len(), SLOW_LOG_ARGUMENTS_MAX);
        assert_eq!(clipped.last().map(String::as_str), Some("... (2 more arguments)"));
    }

    #[test]
    fn a_large_request_is_clipped_before_it_runs() {
        let spec = table::find(b"xdel").expect("a command");
        let of = |bytes: usize| {
            SlowLogArgs::keep(spec, Request::from_arguments(["XDEL", &"k".repeat(bytes), "1-1"]))
        };
        let overhead = "XDEL1-1".len();
        assert!(matches!(of(SLOW_LOG_REQUEST_BYTES_KEPT - overhead), SlowLogArgs::Request(..)));
        assert!(matches!(of(SLOW_LOG_REQUEST_BYTES_KEPT - overhead + 1), SlowLogArgs::Clipped(_)));
    }

    #[test]
    fn secrets_are_not_shown() {
        assert_eq!(logged(&["AUTH", "me", "hunter2"]), ["AUTH", "(redacted)", "(redacted)"]);
        let hello = logged(&["HELLO", "3", "AUTH", "me", "hunter2", "SETNAME", "n"]);
        assert_eq!(hello, ["HELLO", "3", "AUTH", "(redacted)", "(redacted)", "SETNAME", "n"]);
    }
}
