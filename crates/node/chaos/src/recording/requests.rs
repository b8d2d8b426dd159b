//! Translates a command into the oracle's operations, one for each stream, and into the effects that those leave out.

use rivermark_commands::command::{
    self, ClaimReply, ConsumerRef, Deadline, Force, GroupReadFrom, GroupRef, GroupStart, MultiKeyWrite,
    NewEntryId, QueueCommand, References, SetCondition, SetReply, StringWrite, Trim, TrimKeep, ValueCommand,
    ValueWrite, XAdd, XAutoClaim, XClaim, XReadGroup,
};
use rivermark_commands::query::{self, Direction, XRange, XRead};
use rivermark_commands::{Command, Fields, Query};
use rivermark_oracle::Operation;
use rivermark_oracle::operation::{
    Acknowledgement, ClaimForm, Cursor, GroupFrom, Idempotence, Precision, ReadFrom, TrimBound, Wait,
};
use rivermark_protocol::Parsed;
use rivermark_protocol::commands::channels::includes_events;
use rivermark_protocol::commands::parsed::{
    Code, ConnectionCommand, NodeCommand, ScriptCommand, ScriptRequest,
};
use rivermark_protocol::commands::scripts::{is_released_lock, sha1_hex};
use rivermark_types::{EntryId, GroupName, StreamKey};

use super::{Effect, Origin, Recording, Target, digest, lua, name, stream_name};

const FIELD_NAMES_MAX: usize = 12;

/// Returns the operations, and the effects.
pub fn translate(
    recording: &mut Recording,
    origin: Origin,
    command: &'static str,
    parsed: &Parsed,
) -> (Vec<Operation>, Vec<(Target, Effect)>) {
    let mut translation =
        Translation { recording, origin, command, operations: Vec::new(), effects: Vec::new() };
    let wait = |is_blocking: bool| if is_blocking { Wait::Block } else { Wait::No };
    match parsed {
        Parsed::Command(command) => translation.write(command),
        Parsed::ReadGroup(read) => translation.read_group(&read.read, wait(read.block.is_some())),
        Parsed::Read(read) => translation.read(&read.read, wait(read.block.is_some())),
        Parsed::Query(Query::XRead(read)) => translation.read(read, Wait::No),
        Parsed::Query(Query::XRange(range)) => translation.range(range),
        Parsed::Query(Query::XPendingRange(range)) if range.min_idle_ms > 0 => {
            translation.remember_idle_time(&range.key, &range.group, range.min_idle_ms);
        }
        Parsed::Node(NodeCommand::Queue(request)) => translation.recording.policies.record_request(request),
        Parsed::Query(Query::XLen(key)) => translation.call(key, |key| Operation::Xlen { key }),
        Parsed::Script(script) => translation.script(script),
        Parsed::Node(NodeCommand::Script(command)) => match command {
            ScriptCommand::Load(script) => translation.code(&script.source),
            ScriptCommand::LoadLibrary { source, .. } => translation.code(source),
            ScriptCommand::RestoreLibraries { .. } => {
                translation.recording.note_change_anywhere("restored functions")
            }
            _ => {}
        },
        Parsed::Node(NodeCommand::Publish(_)) => translation.recording.has_messages = true,
        Parsed::Connection(ConnectionCommand::Subscribe(topic, names)) => {
            translation.recording.has_messages |= !names.iter().all(|name| includes_events(*topic, name));
        }
        _ => {}
    }
    (translation.operations, translation.effects)
}

struct Translation<'a> {
    recording: &'a mut Recording,
    origin: Origin,
    command: &'static str,
    operations: Vec<Operation>,
    effects: Vec<(Target, Effect)>,
}

impl Translation<'_> {
    fn call(&mut self, key: &StreamKey, operation: impl FnOnce(String) -> Operation) {
        self.operations.push(operation(self.recording.stream_name(key)));
    }

    fn call_group(&mut self, target: &GroupRef, operation: impl FnOnce(String, String) -> Operation) {
        self.call(&target.key, |key| operation(key, name(target.group.as_bytes())));
    }

    fn call_consumer(
        &mut self,
        target: &ConsumerRef,
        operation: impl FnOnce(String, String, String) -> Operation,
    ) {
        self.call(&target.key, |key| {
            operation(key, name(target.group.as_bytes()), name(target.consumer.as_bytes()))
        });
    }

    fn effect(&mut self, key: &StreamKey, effect: Effect) {
        self.effects.push((Target::Stream(self.recording.stream_name(key)), effect));
    }

    /// Does not register the key as a stream: a program may have a value for each job, and the end of a run reads every stream.
    fn effect_on_any_type(&mut self, key: &StreamKey, effect: Effect) {
        self.effects.push((Target::Stream(stream_name(key.database(), key.name())), effect));
    }

    fn script(&mut self, script: &ScriptRequest) {
        if script.is_read_only {
            return;
        }
        if let Code::Source(code) = &script.code {
            self.code(&code.source);
        }
        for key in &script.keys {
            self.effect_on_any_type(key, Effect::EntryChange("Lua scripts"));
        }
    }

    /// The cluster is new, so the source of every script passes a proxy.
    fn code(&mut self, source: &[u8]) {
        if !is_released_lock(&sha1_hex(source)) && !lua::uses_only_declared_keys(source) {
            self.recording.note_change_anywhere("scripts that may use undeclared keys");
        }
    }

    fn write_several(&mut self, write: &MultiKeyWrite) {
        if let MultiKeyWrite::SetStrings(pairs) = write {
            for (key, _) in pairs {
                self.effect_on_any_type(key, Effect::Deletion);
            }
        } else if let MultiKeyWrite::StoreCombination { to, .. } | MultiKeyWrite::StoreRange { to, .. } =
            write
        {
            self.effect_on_any_type(to, Effect::Deletion);
        }
    }

    fn write_value(&mut self, command: &ValueCommand) {
        // Every other write leaves a stream as it is.
        if let ValueWrite::String(StringWrite::Set(set)) = &command.write
            && matches!(set.condition, SetCondition::Always | SetCondition::IfExists)
            && set.reply != SetReply::Previous
        {
            self.effect_on_any_type(&command.key, Effect::Deletion);
        }
    }

    fn remember_idle_time(&mut self, key: &StreamKey, group: &GroupName, idle_ms: u64) {
        if self.origin == Origin::Program {
            let group = (self.recording.stream_name(key), name(group.as_bytes()));
            let longest = self.recording.claim_idle_ms.entry(group).or_default();
            *longest = idle_ms.max(*longest);
        }
    }

    fn write(&mut self, command: &Command) {
        match command {
            Command::XAdd(add) => self.add(add),
            Command::XTrim(trim) => self.trim(&trim.key, &trim.trim),
            Command::XDel(delete) => self.delete(&delete.key, &delete.ids, References::Keep),
            Command::XDelEx(delete) => self.delete(&delete.key, &delete.ids, delete.references),
            Command::XAckDel(delete) => {
                self.acknowledge(&delete.target, &delete.ids);
                self.delete(&delete.target.key, &delete.ids, References::Drop);
            }
            Command::XGroupCreate(create) => self.call_group(&create.target, |key, group| {
                Operation::XgroupCreate { key, group, cursor: cursor(create.start) }
            }),
            Command::XGroupSetId(set) => self.call_group(&set.target, |key, group| Operation::XgroupSetid {
                key,
                group,
                cursor: cursor(set.start),
            }),
            Command::XGroupDestroy(target) => {
                self.call_group(target, |key, group| Operation::XgroupDestroy { key, group });
            }
            Command::XGroupDelConsumer(target) => self.call_consumer(target, |key, group, consumer| {
                Operation::XgroupDelconsumer { key, group, consumer }
            }),
            Command::XReadGroup(read) => self.read_group(read, Wait::No),
            Command::XAck(ack) => self.acknowledge(&ack.target, &ack.ids),
            Command::XClaim(claim) => self.claim(claim),
            Command::XAutoClaim(claim) => self.auto_claim(claim),
            Command::XNack(nack) => self.effect(&nack.target.key, Effect::GroupChange(self.command)),
            Command::XCfgSet(set) => self.effect(&set.key, Effect::IdempotenceReset),
            Command::Queue(command) => {
                self.recording.policies.record_command(command);
                if let QueueCommand::SetStreamPolicy { idempotence, .. } = &**command {
                    self.effect(&idempotence.key, Effect::IdempotenceReset);
                }
            }
            Command::XGroupCreateConsumer(_) | Command::Persist(_) | Command::Lock(_) => {}
            Command::Value(command) => self.write_value(command),
            Command::MultiKey(write) => self.write_several(write),
            Command::Delete(keys) => {
                for key in keys {
                    self.effect_on_any_type(key, Effect::Deletion);
                }
            }
            Command::FlushAll => self.effects.push((Target::Database(None), Effect::Deletion)),
            Command::FlushDatabase(database) => {
                self.effects.push((Target::Database(Some(*database)), Effect::Deletion))
            }
            Command::Expire(expire) => self.effect_on_any_type(&expire.key, expiry(expire.deadline)),
            // Clients cannot send these.
            Command::Load(_)
            | Command::Script(_)
            | Command::Evaluated(_)
            | Command::Packed(_)
            | Command::ScriptTime(_)
            | Command::Publish(_)
            | Command::Merge(_)
            | Command::Configure(_)
            | Command::Bound(_)
            | Command::Version(_) => {}
            Command::Refused(..) | Command::Slice(_) | Command::Transaction(_) | Command::Outbox(_) => {}
            Command::ClusterInfo(_)
            | Command::Migration(_)
            | Command::Amend(_)
            | Command::Erase(_)
            | Command::ResetTime(_)
            | Command::Standby(_)
            | Command::SetRole(_) => {}
            Command::XSetId(_)
            | Command::XIdmpRecord(_)
            | Command::XDelDamaged(_)
            | Command::Rename(_)
            | Command::Copy(_)
            | Command::Restore(_) => {
                for key in command.keys() {
                    self.effect(key, Effect::EntryChange(self.command));
                }
            }
        }
    }

    fn add(&mut self, add: &XAdd) {
        let payload = digest(add.fields.iter().flat_map(|(field, value)| [field, value]));
        if self.origin == Origin::Program {
            self.remember_fields(&payload, &add.fields);
        }
        if let Some(field) = &self.recording.result_field {
            let unique = self.recording.unique_field.as_deref().unwrap_or("id");
            self.recording
                .job_keys
                .insert(payload.clone(), [field, unique].map(|field| unique_value(&add.fields, field)));
        }
        let idempotence = match &add.id {
            NewEntryId::Idempotent(pair) => {
                Some(Idempotence { producer: name(&pair.producer), number: name(&pair.id) })
            }
            _ => None,
        };
        self.call(&add.key, |key| Operation::Xadd { key, payload, idempotence, max_len: None });
        if let Some(trim) = &add.trim {
            self.trim(&add.key, trim);
        }
    }

    fn remember_fields(&mut self, payload: &str, fields: &Fields) {
        let recording = &mut *self.recording;
        let Some(unique) = &recording.unique_field else { return };
        if let Some(value) = unique_value(fields, unique) {
            recording.unique_values.insert(payload.to_owned(), value);
        } else {
            let capacity = FIELD_NAMES_MAX.saturating_sub(recording.field_names.len());
            recording.field_names.extend(fields.iter().take(capacity).map(|(field, _)| name(field)));
        }
    }

    fn acknowledge(&mut self, target: &GroupRef, ids: &[EntryId]) {
        self.call_group(target, |key, group| Operation::Xack { key, group, ids: ids.to_vec() });
    }

    fn trim(&mut self, key: &StreamKey, trim: &Trim) {
        let bound = match trim.keep {
            TrimKeep::MaxLength(length) => TrimBound::MaxLen(length),
            TrimKeep::MinId(id) => TrimBound::MinId(id),
        };
        self.remove(key, trim.references, |key| Operation::Xtrim {
            key,
            bound,
            precision: Precision::Approximate,
        });
    }

    fn delete(&mut self, key: &StreamKey, ids: &[EntryId], references: References) {
        self.remove(key, references, |key| Operation::Xdel { key, ids: ids.to_vec() });
    }

    fn remove(
        &mut self,
        key: &StreamKey,
        references: References,
        operation: impl FnOnce(String) -> Operation,
    ) {
        let removal = operation(self.recording.stream_name(key));
        self.effect(key, Effect::Removal(removal));
        if references == References::Drop {
            self.effect(key, Effect::GroupChange(self.command));
        }
    }

    fn auto_claim(&mut self, claim: &XAutoClaim) {
        self.remember_idle_time(&claim.target.key, &claim.target.group, claim.min_idle_ms);
        self.call_consumer(&claim.target, |key, group, consumer| {
            let min_idle_ms = claim.min_idle_ms;
            let start = claim.start;
            let count = claim.count as usize;
            Operation::Xautoclaim { key, group, consumer, min_idle_ms, start, count, form: form(claim.reply) }
        });
    }

    fn claim(&mut self, claim: &XClaim) {
        self.remember_idle_time(&claim.target.key, &claim.target.group, claim.min_idle_ms);
        self.call_consumer(&claim.target, |key, group, consumer| {
            let min_idle_ms = claim.min_idle_ms;
            let ids = claim.ids.clone();
            let form = form(claim.reply);
            Operation::Xclaim { key, group, consumer, min_idle_ms, ids, form }
        });
        if claim.retry_count.is_some() || claim.last_id.is_some() || claim.force == Force::Yes {
            self.effect(&claim.target.key, Effect::GroupChange("XCLAIM with options"));
        }
    }

    fn read_group(&mut self, read: &XReadGroup, wait: Wait) {
        let acknowledgement = match read.acknowledgement {
            command::Acknowledgement::Explicit => Acknowledgement::Expected,
            command::Acknowledgement::Implicit => Acknowledgement::None,
        };
        for (index, (key, from)) in read.streams.iter().enumerate() {
            let from =
                if let GroupReadFrom::Pending(id) = from { GroupFrom::History(*id) } else { GroupFrom::New };
            let group = name(read.group.as_bytes());
            let consumer = name(read.consumer.as_bytes());
            let count = read.count.map(|count| count as usize);
            self.call(key, |key| Operation::Xreadgroup {
                key,
                group,
                consumer,
                from,
                count,
                wait,
                acknowledgement,
            });
            if let Some(idle_ms) = read.claim_min_idle_ms {
                self.remember_idle_time(key, &read.group, idle_ms);
                self.effect(key, Effect::GroupChange("XREADGROUP with CLAIM"));
            }
            if read.streams[..index].iter().any(|(earlier, _)| earlier == key) {
                self.effect(key, Effect::GroupChange("an XREADGROUP that names it twice"));
            }
        }
    }

    fn read(&mut self, read: &XRead, wait: Wait) {
        for (index, (key, from)) in read.streams.iter().enumerate() {
            let from = match from {
                // The reply does not say which of its two lists belongs to which id.
                _ if read
                    .streams
                    .iter()
                    .enumerate()
                    .any(|(other, (same, _))| other != index && same == key) =>
                {
                    continue;
                }
                query::ReadFrom::After(id) => ReadFrom::After(*id),
                query::ReadFrom::Last => ReadFrom::Newest,
                query::ReadFrom::LastEntry => continue,
            };
            self.call(key, |key| Operation::Xread { key, from, count: None, wait });
        }
    }

    fn range(&mut self, range: &XRange) {
        let start = range.start;
        let end = range.end;
        let count = range.count.map(|count| count as usize);
        if count != Some(0) {
            self.call(&range.key, |key| match range.direction {
                Direction::Forward => Operation::Xrange { key, start, end, count },
                Direction::Backward => Operation::Xrevrange { key, start, end, count },
            });
        }
    }
}

fn expiry(deadline: Deadline) -> Effect {
    Effect::Expiry(if let Deadline::InMs(ms) = deadline { ms.try_into().unwrap_or(0) } else { 0 })
}

fn cursor(start: GroupStart) -> Cursor {
    if let GroupStart::After(id) = start { Cursor::At(id) } else { Cursor::Newest }
}

fn form(reply: ClaimReply) -> ClaimForm {
    if reply == ClaimReply::Ids { ClaimForm::IdsOnly } else { ClaimForm::Entries }
}

/// The value of a field, or else of that key in the first value that is a JSON object with it. Dots lead into nested objects.
fn unique_value(fields: &Fields, unique: &str) -> Option<String> {
    let in_json = |(_, value): (&[u8], &[u8])| {
        let object: serde_json::Value = serde_json::from_slice(value).ok()?;
        let value = object
            .get(unique)
            .or_else(|| unique.split('.').try_fold(&object, |outer, key| outer.get(key)))?;
        // A null names no event, and an integer beyond 64 bits has been rounded.
        (!value.is_null() && !value.is_f64())
            .then(|| name(value.as_str().map_or_else(|| value.to_string(), str::to_owned).as_bytes()))
    };
    let direct = fields.iter().find(|(field, _)| *field == unique.as_bytes());
    direct.map(|(_, value)| name(value)).or_else(|| fields.iter().find_map(in_json))
}

#[cfg(test)]
mod tests {
    use super::super::script::record;
    use super::Effect;

    #[test]
    fn only_a_set_that_replaces_a_stream_deletes_it() {
        for (script, deletes) in [
            ("SET s v => +OK", true),
            ("SET s v XX PX 5 => ?", true),
            ("SETEX s 5 v => +OK", true),
            ("SET s v => -OOM x", false),
            ("SET s v NX => ?", false),
            ("SET s v GET => ?", false),
            ("SET s v IFNE w => ?", false),
            ("HSET s f v => ?", false),
            ("SET other v => +OK; EXPIRE other 5 => :1; DEL other => :1", false),
        ] {
            let recording = record(None, &format!("XADD s * f v => 1-0; {script}"));
            assert_eq!(recording.notes("s").any(|note| note.effect == Effect::Deletion), deletes, "{script}");
            assert_eq!(Vec::from_iter(recording.streams.keys()), ["s"], "{script}");
        }
    }

    #[test]
    fn values_and_messages_are_noticed() {
        for (script, expected) in [
            ("XADD s * f v => 1-0; DEL s => :1", (false, false)),
            ("MGET a b => [nil nil]", (true, false)),
            ("MULTI => +OK; INCR a => +QUEUED; EXEC => [:1]", (true, false)),
            ("PUBLISH news x => :0", (false, true)),
            ("SUBSCRIBE news => [subscribe news :1]", (false, true)),
            ("SUBSCRIBE +switch-master => [subscribe +switch-master :1]", (false, false)),
        ] {
            let recording = record(None, script);
            assert_eq!((!recording.value_records.is_empty(), recording.has_messages), expected, "{script}");
        }
    }

    #[test]
    fn the_unique_field_may_be_a_key_of_a_json_value() {
        for (unique, fields, expected) in [
            ("id", "id 7 item book", Some("7")),
            ("id", r#"type x data {"id":9007199254741001}"#, Some("9007199254741001")),
            ("id", r#"data {"id":"a\n"}"#, Some(r"a\n")),
            ("id", r#"data {"customer":{"id":1}}"#, None),
            ("id", r#"data {"id":null}"#, None),
            ("id", r#"data {"id":1180591620717411303425}"#, None),
            ("order.id", r#"data {"order":{"id":1}}"#, Some("1")),
        ] {
            let recording = record(Some(unique), &format!("XADD s * {fields} => 1-0"));
            assert_eq!(recording.unique_values.values().next().map(String::as_str), expected, "{fields}");
        }
    }
}
