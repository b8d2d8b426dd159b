//! Follows the state of a client's connection, its database and its transaction, and records each command in that context.

use rivermark_commands::{Command, Query};
use rivermark_oracle::operation::{ReadFrom, Wait};
use rivermark_oracle::{Operation, Reply};
use rivermark_protocol::commands::parsed::{ClientCommand, ConnectionCommand, ReplyMode};
use rivermark_protocol::commands::{CommandFlags, CommandGroup, CommandSpec, parse, resolve};
use rivermark_protocol::{Parsed, Request};
use rivermark_resp::Reply as Wire;
use rivermark_types::{DatabaseIndex, StreamKey};
use rivermark_workload::replies::is_refusal;

use crate::recording::subscriptions::connection_command;
use crate::recording::values::{self, ValueEvent};
use crate::recording::{
    Effect, Exchange, Note, Origin, Outcome, Record, Recording, VALUES, replies, requests,
};

/// What a write has in common with its retry: the command, the first key, and the number of arguments. The last tells apart
/// two producers of one stream, of which only one uses IDMP. The key of a value does not count, because it is often new for each job.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct WriteKind(&'static str, Vec<u8>, usize);

impl WriteKind {
    pub fn of(request: &Request) -> Option<Self> {
        let spec = resolve(request)
            .ok()
            .filter(|spec| spec.is_write() || ["eval", "evalsha", "fcall"].contains(&spec.name))?;
        let key = spec.keys_of(request).ok()?.next().and_then(|index| request.get(index));
        let key = key.filter(|_| matches!(spec.group, CommandGroup::Stream));
        Some(Self(spec.name, key.map(|key| key.to_vec()).unwrap_or_default(), request.len()))
    }

    pub fn is_acknowledgement(&self) -> bool {
        self.0.starts_with("xack")
    }

    /// Whether the command and the key are the same.
    pub fn is_like(&self, other: &Self) -> bool {
        (self.0, &self.1) == (other.0, &other.1)
    }
}

#[derive(Default)]
pub struct Session {
    database: DatabaseIndex,
    /// The commands since MULTI.
    queued: Option<Vec<Request>>,
}

impl Session {
    /// Records a request with its reply. Without a reply, it is taken to have been accepted, with an unknown outcome.
    pub fn record(
        &mut self,
        recording: &mut Recording,
        exchange: Exchange,
        request: &Request,
        reply: Option<&Wire>,
    ) {
        let is_accepted = !reply.is_some_and(Wire::is_error);
        let parsed = parse(request, self.database);
        if let Some(reply) = reply.filter(|_| exchange.origin == Origin::Program && exchange.was_received) {
            let is_exec = matches!(parsed, Ok(Parsed::Connection(ConnectionCommand::Exec)));
            let queued = self.queued.as_deref().filter(|_| is_exec).unwrap_or_default();
            recording.error_replies.record(exchange.ended_ns, request, queued, reply);
        }
        match parsed {
            Ok(Parsed::Connection(ConnectionCommand::Reset)) => *self = Self::default(),
            Ok(Parsed::Connection(ConnectionCommand::Discard)) => self.queued = None,
            Ok(Parsed::Connection(ConnectionCommand::Multi)) if is_accepted => {
                self.queued.get_or_insert_default();
            }
            Ok(Parsed::Connection(ConnectionCommand::Exec)) => {
                self.record_transaction(recording, exchange, reply)
            }
            _ if let Some(queued) = &mut self.queued => {
                if is_accepted {
                    queued.push(request.clone());
                }
            }
            Ok(parsed) => self.record_command(recording, exchange, None, (request, parsed), reply),
            Err(_) => {}
        }
    }

    /// The kind of the write, if its reply shows that it has changed something. A transaction counts as its acknowledgement, or
    /// else as its first write.
    pub fn applied_write(&self, request: &Request, reply: &Wire) -> Option<WriteKind> {
        let name = resolve(request).ok()?.name;
        let has_no_effect = match (name, reply) {
            (_, Wire::Simple(text)) => text == "QUEUED",
            ("xautoclaim", Wire::Array(parts)) => {
                parts.get(1).is_some_and(|entries| entries.items().is_empty())
            }
            (_, Wire::Array(items)) => items.is_empty(),
            _ => reply.is_error() || reply.is_null(),
        };
        match name {
            _ if has_no_effect => None,
            "exec" => self
                .queued
                .as_ref()?
                .iter()
                .filter_map(WriteKind::of)
                .min_by_key(|kind| !kind.is_acknowledgement()),
            _ => WriteKind::of(request),
        }
    }

    fn record_transaction(&mut self, recording: &mut Recording, exchange: Exchange, reply: Option<&Wire>) {
        let queued = self.queued.take().unwrap_or_default();
        // A watched key has changed, so nothing was applied.
        if reply.is_some_and(Wire::is_null) {
            return;
        }
        recording.transactions += 1;
        let transaction = Some(recording.transactions);
        for (index, request) in queued.iter().enumerate() {
            let own =
                reply.and_then(|reply| if reply.is_error() { Some(reply) } else { reply.items().get(index) });
            if let Ok(parsed) = parse(request, self.database) {
                self.record_command(recording, exchange, transaction, (request, parsed), own);
            }
        }
    }

    fn record_command(
        &mut self,
        recording: &mut Recording,
        exchange: Exchange,
        transaction: Option<u64>,
        (request, parsed): (&Request, Parsed),
        reply: Option<&Wire>,
    ) {
        if let (Parsed::Connection(ConnectionCommand::Select(database)), false) =
            (&parsed, reply.is_some_and(Wire::is_error))
        {
            self.database = *database;
        }
        let Ok(spec) = resolve(request) else { return };
        let (operations, effects) = requests::translate(recording, exchange.origin, spec.name, &parsed);
        let applied_by_ns = match reply {
            // A script keeps what it has written before its error.
            Some(Wire::Error(error)) if is_refusal(error) && matches!(parsed, Parsed::Script(_)) => {
                Some(exchange.ended_ns)
            }
            Some(Wire::Error(error)) if is_refusal(error) => None,
            Some(Wire::Error(_)) | None => Some(u64::MAX),
            Some(_) => Some(exchange.ended_ns),
        };
        if let Some(applied_by_ns) = applied_by_ns {
            for (key, access) in values::accesses(&parsed, reply.filter(|reply| !reply.is_error())) {
                let event = ValueEvent { access, sent_ns: exchange.sent_ns, ended_ns: applied_by_ns };
                recording.values.entry(key.detached()).or_default().push(event);
                recording.items += 1;
            }
            if exchange.origin == Origin::Program {
                recording.moves.record(exchange, &parsed, reply.filter(|reply| !reply.is_error()));
                if let Parsed::Script(script) = &parsed {
                    recording.script_keys.extend(script.keys.iter().map(StreamKey::detached));
                }
            }
            for (target, mut effect) in effects {
                if let (Effect::Removal(Operation::Xdel { ids, .. }), Some(reply)) = (&mut effect, reply) {
                    replies::retain_deleted(ids, reply);
                }
                recording.note(target, Note { sent_ns: exchange.sent_ns, applied_by_ns, effect });
            }
        }
        if exchange.origin == Origin::Program && is_on_values(&parsed) {
            record_value_command(recording, exchange, spec, reply);
        }
        if exchange.origin == Origin::Program
            && operations.iter().any(|operation| operation.group().is_some())
            && let Some(reply) = &reply
        {
            replies::remember_order_keys(recording, reply);
        }
        let outcome = |operation: &mut Operation| match reply {
            None => Some(Outcome::Unknown(None)),
            Some(Wire::Error(error)) if is_refusal(error) => Some(Outcome::Refused(error.clone())),
            Some(Wire::Error(error)) => Some(Outcome::Unknown(Some(error.clone()))),
            Some(reply) => replies::translate(operation, self.database, reply).map(Outcome::Reply),
        };
        for mut operation in operations {
            if let Some(outcome) = outcome(&mut operation) {
                recording.push(Record { exchange, transaction, operation, outcome });
            }
        }
    }
}

fn is_on_values(parsed: &Parsed) -> bool {
    matches!(
        parsed,
        Parsed::Command(Command::Value(_) | Command::MultiKey(_) | Command::Lock(_))
            | Parsed::Query(Query::Value(_) | Query::Strings(_) | Query::CountDistinct(_))
            | Parsed::Pop(..)
            | Parsed::Script(_)
    )
}

fn record_value_command(
    recording: &mut Recording,
    exchange: Exchange,
    spec: &CommandSpec,
    reply: Option<&Wire>,
) {
    let outcome = match reply {
        None => Outcome::Unknown(None),
        Some(Wire::Error(error)) if error.starts_with("TIMEOUT") => Outcome::Unknown(Some(error.clone())),
        Some(Wire::Error(error)) => Outcome::Refused(error.clone()),
        Some(_) => Outcome::Reply(Reply::Entries { entries: Vec::new() }),
    };
    let wait = if spec.flags.contains(CommandFlags::BLOCKING) { Wait::Block } else { Wait::No };
    let operation = Operation::Xread { key: VALUES.to_owned(), from: ReadFrom::Newest, count: None, wait };
    recording.value_records.push(Record { exchange, transaction: None, operation, outcome });
    recording.program_began_ns.get_or_insert(exchange.ended_ns);
    recording.items += 1;

    let is_pop = spec.name.contains("pop") && !spec.name.ends_with("push");
    let has_elements = reply.is_some_and(|reply| matches!(reply, Wire::Bulk(_)) || !reply.items().is_empty());
    if is_pop && has_elements && !exchange.was_received {
        recording.lost_pops.push((exchange.ended_ns, spec.name));
    }
}

/// Whether replies can no longer be paired with requests after this one.
pub fn ends_pairing(request: &Request) -> bool {
    matches!(
        connection_command(request),
        Some(
            ConnectionCommand::Monitor
                | ConnectionCommand::Client(ClientCommand::Reply(ReplyMode::Off | ReplyMode::Skip))
        )
    )
}

#[cfg(test)]
mod tests {
    use rivermark_oracle::Reply;

    use super::super::script::{record, reply, request};
    use super::*;

    fn summary(script: &str) -> Vec<String> {
        let describe = |record: &Record| {
            let outcome = match &record.outcome {
                Outcome::Reply(Reply::Added { id }) => id.to_string(),
                Outcome::Reply(_) => format!("{} entries", record.entries_delivered()),
                Outcome::Refused(_) => "refused".to_owned(),
                Outcome::Unknown(_) => "unknown".to_owned(),
            };
            format!(
                "{}: {outcome}{}",
                record.operation.key(),
                if record.transaction.is_some() { " in EXEC" } else { "" }
            )
        };
        record(None, script).records.iter().map(describe).collect()
    }

    #[test]
    fn commands_are_recorded_in_their_database_and_transaction() {
        for (script, expected) in [
            (
                "XADD a * f v => 1-0; XADD a * f v => -TIMEOUT x; XADD a * f v => -OOM x",
                "a: 1-0, a: unknown, a: refused",
            ),
            (
                "SELECT 2 => +OK; XADD a * f v => 1-0; RESET => +RESET; XADD a * f v => ?",
                "a (database 2): 1-0, a: unknown",
            ),
            ("XADD a NOMKSTREAM * f v => nil; XADD a * f => -ERR x; PING => +PONG", ""),
            (
                "MULTI => +OK; XADD a * f v => +QUEUED; PING => +QUEUED; XADD b * f v => +QUEUED; EXEC => [1-0 +PONG 2-0]",
                "a: 1-0 in EXEC, b: 2-0 in EXEC",
            ),
            ("MULTI => ?; XADD a * f v => ?; EXEC => ?", "a: unknown in EXEC"),
            ("MULTI => ?; XADD a * f v => ?", ""),
            ("MULTI => +OK; XADD a * f v => +QUEUED; EXEC => nil; XADD a * f v => 1-0", "a: 1-0"),
            ("MULTI => +OK; XADD a * f v => +QUEUED; DISCARD => +OK; EXEC => -ERR x", ""),
            (
                "XREADGROUP GROUP g c STREAMS a b > > => [[b [[1-0 [f v]] [2-0 nil]]]]",
                "a: 0 entries, b: 2 entries",
            ),
            ("XREAD STREAMS a b 0 0 => {b [[1-0 [f v]]]}", "b: 1 entries"),
        ] {
            assert_eq!(summary(script).join(", "), expected, "{script}");
        }
    }

    #[test]
    fn only_replies_to_applied_writes_can_be_lost() {
        let session =
            Session { queued: Some(vec![request("PING"), request("XADD b * f v")]), ..Session::default() };
        let add = |key: &str| Some(WriteKind("xadd", key.into(), 5));
        for (command, wire, expected) in [
            ("XADD a * f v", "1-0", add("a")),
            ("EXEC", "[+PONG 1-0]", add("b")),
            ("XADD a * f v", "+QUEUED", None),
            ("XADD a * f v", "-OOM x", None),
            ("XREADGROUP GROUP g c STREAMS a >", "nil", None),
            ("XAUTOCLAIM a g c 0 0", "[0-0 [] []]", None),
            ("XLEN a", ":1", None),
        ] {
            assert_eq!(
                session.applied_write(&request(command), &reply(wire)),
                expected,
                "{command} => {wire}"
            );
        }
    }

    #[test]
    fn a_transaction_counts_as_its_acknowledgement_and_all_keys_of_values_as_one() {
        let kind = |command| WriteKind::of(&request(command));
        let queued = ["SET done:1 1", "XADD b * f v", "XACK a g 1-0"].map(request).to_vec();
        let session = Session { queued: Some(queued), ..Session::default() };
        assert_eq!(session.applied_write(&request("EXEC"), &reply("[+OK 1-0 :1]")), kind("XACK a g 1-0"));
        assert_eq!(kind("SET done:1 1"), kind("SET done:2 1"));
        assert_ne!(kind("SET done:1 1"), kind("INCR done:1"));
    }

    #[test]
    fn pairing_ends_where_replies_cannot_be_counted() {
        let commands = ["subscribe news", "CLIENT REPLY OFF", "MONITOR", "CLIENT REPLY ON", "XLEN a"];
        assert_eq!(
            commands.map(|command| ends_pairing(&request(command))),
            [false, true, true, false, false]
        );
    }
}
