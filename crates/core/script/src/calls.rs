//! The commands that one script sends with `redis.call`.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use rivermark_acl::{Denial, Permissions};
use rivermark_commands::command::{ScriptCall, Step};
use rivermark_commands::outcome::{KeyType, ScanPage};
use rivermark_commands::query::Scan;
use rivermark_commands::script::{CallCount, Publish, ScriptReport, TracedCall};
use rivermark_commands::{Command, Outcome, Query};
use rivermark_lua::{Aborted, Allowance, Host};
use rivermark_protocol::commands::parsed::{ConnectionCommand, KeyspaceScan, NodeCommand, ScanRequest};
use rivermark_protocol::commands::{CommandFlags, resolve, table};
use rivermark_protocol::reply::write_outcome;
use rivermark_protocol::{
    CommandSpec, Frame, Parsed, Protocol, RedisVersion, ReplyError, ReplyWriter, Request,
};
use rivermark_request::{Authorised, Caller, Prepared};
use rivermark_stream::scripts::{Abort, Earned, ScriptShard};
use rivermark_types::{DatabaseIndex, KeyPosition, Random, StreamKey};

use crate::Runner;
use crate::extension::time_for;

/// Calls and lines of the log are reported until they take this much, because they enter the shard's log.
const TRACED_BYTES_MAX: usize = 256 * 1024;

/// What an item of the report counts besides its text.
const ITEM_BYTES: usize = 64;

pub(crate) struct Calls<'a, 's, 'c> {
    call: &'a ScriptCall,
    shard: &'a mut ScriptShard<'s, 'c>,
    /// The user's permissions, or `None` if the user may do everything.
    permissions: Option<&'a Permissions>,
    runner: &'a Runner,
    /// A SELECT lasts until the script ends.
    database: DatabaseIndex,
    random: Random,
    /// The reply to TIME. As in Redis, time stands still during a script.
    time_us: Option<u64>,
    first_key: Option<StreamKey>,
    report: ScriptReport,
    traced_bytes: usize,
    abort: Option<Abort>,
}

enum Failure {
    /// The script gets this error, and may go on.
    Reply(ReplyError),
    Abort(Abort),
}

impl From<ReplyError> for Failure {
    fn from(error: ReplyError) -> Self {
        Self::Reply(error)
    }
}

impl Host for Calls<'_, '_, '_> {
    fn call(&mut self, request: &Request, protocol: Protocol, out: &mut BytesMut) -> Result<(), Aborted> {
        if self.abort.is_some() {
            return Err(Aborted);
        }
        let writer = &mut ReplyWriter::new(out, protocol);
        let (spec, authorised) = match self.admit(request) {
            Ok(admitted) => admitted,
            Err(error) => {
                writer.error(&error);
                return Ok(());
            }
        };
        let began = self.runner.now();
        match self.execute(authorised, writer) {
            Ok(()) => {}
            Err(Failure::Reply(error)) => writer.error(&error),
            Err(Failure::Abort(abort)) => {
                self.abort = Some(abort);
                return Err(Aborted);
            }
        }
        let micros = self.runner.now().saturating_sub(began).as_micros() as u64;
        let has_failed = out.starts_with(b"-");
        let count = self.count_of(spec.name);
        count.calls += 1;
        count.failed += u64::from(has_failed);
        count.micros += micros;
        if spec.is_audited(request) || self.call.caller.traced_micros.is_some_and(|least| micros >= least) {
            self.trace(spec, request, Some(micros), has_failed);
        }
        Ok(())
    }

    fn is_allowed(&mut self, request: &Request) -> Option<bool> {
        Some(self.caller().authorise(resolve(request).ok()?, request).is_ok())
    }

    fn log(&mut self, level: u8, message: &[u8]) {
        if self.reserve_trace(ITEM_BYTES + message.len()) {
            self.report.log.push((level, Bytes::copy_from_slice(message)));
        }
    }

    fn allowance(&self) -> Allowance {
        let Earned { work_bytes, memory_bytes, reply_bytes } = self.shard.earned();
        Allowance { earned: time_for(work_bytes), memory_bytes, reply_bytes }
    }
}

impl<'a, 's, 'c> Calls<'a, 's, 'c> {
    pub fn new(
        call: &'a ScriptCall,
        shard: &'a mut ScriptShard<'s, 'c>,
        permissions: Option<&'a Permissions>,
        runner: &'a Runner,
    ) -> Self {
        let mut calls = Self {
            call,
            shard,
            permissions,
            runner,
            database: call.caller.database,
            random: Random::new(call.seed),
            time_us: None,
            first_key: None,
            report: ScriptReport::default(),
            traced_bytes: 0,
            abort: None,
        };
        calls.note_keys(call.keys.iter());
        calls
    }

    /// `took` is the time of the whole script.
    pub fn finish(mut self, took: Duration) -> Result<ScriptReport, Abort> {
        self.report.counts.push(CallCount { micros: took.as_micros() as u64, ..CallCount::default() });
        self.abort.map_or(Ok(self.report), Err)
    }

    fn admit<'r>(
        &mut self,
        request: &'r Request,
    ) -> Result<(&'static CommandSpec, Authorised<'r>), ReplyError>
    where
        'a: 'r,
    {
        let spec = match resolve(request) {
            Ok(spec) => spec,
            Err(ReplyError::WrongArity(_)) => return Err(ReplyError::WrongArityInScript),
            Err(error) => {
                if let Some(name) = table::absent_in(request) {
                    self.count_of(name).rejected += 1;
                }
                let ReplyError::UnknownCommand(name, _) = error else {
                    return Err(ReplyError::NotAllowedInScript);
                };
                return Err(ReplyError::UnknownInScript(name));
            }
        };
        // The flags are those of Redis 7.0, and later versions allow these two.
        let is_wait = matches!(spec.name, "wait" | "waitaof");
        let error = if spec.flags.contains(CommandFlags::NOSCRIPT) && !is_wait {
            ReplyError::NotAllowedInScript
        } else {
            match self.caller().authorise(spec, request) {
                Err(denial) => {
                    self.trace(spec, request, None, true);
                    self.forbidden(denial, spec)
                }
                Ok(_)
                    if self.call.is_read_only && (spec.is_write() || spec.channels_of(request).is_some()) =>
                {
                    ReplyError::WriteInReadOnlyScript
                }
                Ok(authorised) => return Ok((spec, authorised)),
            }
        };
        self.count_of(spec.name).rejected += 1;
        Err(error)
    }

    fn caller(&self) -> Caller<'a> {
        Caller {
            permissions: self.permissions,
            database: self.database,
            cluster_version: self.shard.version(),
        }
    }

    fn forbidden(&self, denial: Denial, spec: &CommandSpec) -> ReplyError {
        let user = self.call.caller.user.as_ref().map(|(name, _)| name.clone()).unwrap_or_default();
        let reason = denial.reply(&user, spec).to_string();
        ReplyError::ForbiddenInScript(reason.trim_start_matches("NOPERM ").to_owned().into())
    }

    fn execute(&mut self, authorised: Authorised<'_>, writer: &mut ReplyWriter<'_>) -> Result<(), Failure> {
        let Prepared { parsed, is_restricted_copy } = authorised.prepare(|| self.random.number())?;
        if is_restricted_copy {
            self.refuse_copy_of_stream(&parsed)?;
        }
        let outcome = match parsed.into_step() {
            Ok(step) => self.apply(step)?,
            Err(Parsed::KeyspaceScan(KeyspaceScan::Scan(request))) => Outcome::ScanPage(self.scan(&request)?),
            Err(Parsed::KeyspaceScan(KeyspaceScan::RandomKey(database))) => self.random_key(database)?,
            Err(other) => {
                writer.frame(&self.answer(other)?);
                return Ok(());
            }
        };
        write_outcome(outcome, self.redis_version(), writer);
        Ok(())
    }

    fn apply(&mut self, step: Step) -> Result<Outcome, Failure> {
        self.note_keys(step.keys());
        self.shard.execute(self.call, step).map_err(Failure::Abort)
    }

    /// Refuses the COPY of a stream, which may have a DEADLETTER that the user cannot write.
    fn refuse_copy_of_stream(&mut self, parsed: &Parsed) -> Result<(), Failure> {
        if let Parsed::Command(Command::Copy(copy)) = parsed
            && self.apply(Step::Query(Query::KeyType(copy.from.clone())))?
                == Outcome::KeyType(KeyType::Stream)
        {
            let reason =
                "COPY of a stream needs the permission for XADD on all keys: send it outside the script";
            return Err(ReplyError::ForbiddenInScript(reason.into()).into());
        }
        Ok(())
    }

    /// Runs SCAN. The position in the result is a cursor, of the same kind as outside a script.
    fn scan(&mut self, request: &ScanRequest) -> Result<ScanPage, Failure> {
        let cursor_of =
            |position: KeyPosition| KeyPosition::new(position.get() >> KeyPosition::BITS_OMITTED_IN_CURSOR);
        let ScanRequest { database, cursor, count, key_type, .. } = *request;
        let mut next = Some(KeyPosition::new(cursor.get() << KeyPosition::BITS_OMITTED_IN_CURSOR));
        let mut keys = Vec::new();
        // The cursor must advance.
        while let Some(from) = next.filter(|from| cursor_of(*from) == cursor) {
            let page =
                self.page(Scan { database, from, count, key_type, pattern: request.pattern.clone() })?;
            keys.extend(page.keys);
            next = page.next;
        }
        Ok(ScanPage { next: next.map(cursor_of), keys })
    }

    fn random_key(&mut self, database: DatabaseIndex) -> Result<Outcome, Failure> {
        for start in [KeyPosition::new(self.random.number()), KeyPosition::START] {
            let mut next = Some(start);
            while let Some(from) = next {
                let page = self.page(Scan { database, from, count: 100, key_type: None, pattern: None })?;
                if let Some(key) = page.keys.first() {
                    return Ok(Outcome::Bytes(key.name().clone()));
                }
                next = page.next;
            }
        }
        Ok(Outcome::Nil)
    }

    fn page(&mut self, scan: Scan) -> Result<ScanPage, Failure> {
        let Outcome::ScanPage(page) = self.apply(Step::Query(Query::Scan(scan)))? else {
            unreachable!("a scan that is not refused returns a page")
        };
        Ok(page)
    }

    /// Answers the commands that need no key.
    fn answer(&mut self, parsed: Parsed) -> Result<Frame, Failure> {
        Ok(match parsed {
            Parsed::Reply(frame) => frame,
            Parsed::Connection(ConnectionCommand::Select(database)) => {
                self.database = database;
                Frame::OK
            }
            Parsed::Node(NodeCommand::Time) => {
                let micros = *self.time_us.get_or_insert_with(|| self.shard.next_time_us());
                Frame::Array(
                    [micros / 1_000_000, micros % 1_000_000].map(|part| Frame::text(part.to_string())).into(),
                )
            }
            Parsed::Node(NodeCommand::Publish(message)) => self.publish(message)?,
            // No replica has the script's writes yet.
            Parsed::Node(NodeCommand::Wait(_)) => Frame::Integer(0),
            Parsed::Node(NodeCommand::WaitDurable(_)) => Frame::Array(vec![Frame::Integer(0); 2]),
            Parsed::Node(NodeCommand::Info(_)) => Frame::Verbatim(
                format!("# Server\r\nredis_version:{}\r\n", self.redis_version().number()).into(),
            ),
            _ => return Err(ReplyError::NotAllowedInScript.into()),
        })
    }

    /// Adds a message to the writes. It is sent only once the script is committed, so the reply counts the subscribers that are known now.
    fn publish(&mut self, message: Publish) -> Result<Frame, Failure> {
        let subscribers = self.runner.count_subscribers.get().map_or(0, |count| count(&message));
        self.report.last_message = Some(self.shard.publish(message).map_err(Failure::Abort)?);
        Ok(Frame::Integer(subscribers.cast_signed()))
    }

    fn redis_version(&self) -> RedisVersion {
        if self.call.caller.has_newer_fields { RedisVersion::default() } else { RedisVersion::V7_2 }
    }

    fn note_keys<'k>(&mut self, keys: impl Iterator<Item = &'k StreamKey>) {
        for key in keys {
            let first = self.first_key.get_or_insert_with(|| key.clone());
            if self.report.colocated.is_none() && first.slot() != key.slot() {
                self.report.colocated = Some((first.clone(), key.clone()));
            }
        }
    }

    fn count_of(&mut self, name: &'static str) -> &mut CallCount {
        let counts = &mut self.report.counts;
        let index = counts.iter().position(|count| count.name == name).unwrap_or(counts.len());
        if index == counts.len() {
            counts.push(CallCount { name: name.into(), ..CallCount::default() });
        }
        &mut counts[index]
    }

    /// Adds a call to the report. A script cannot hide a write from the audit log by filling that. Its writes have a limit of their own.
    fn trace(&mut self, spec: &CommandSpec, request: &Request, micros: Option<u64>, has_failed: bool) {
        if self.reserve_trace(ITEM_BYTES + request.len() + request.bytes_held())
            || spec.is_audited(request) && !has_failed
        {
            let words = (0..request.len()).filter_map(|index| request.bytes(index)).collect();
            self.report.calls.push(TracedCall { database: self.database, words, micros, has_failed });
        }
    }

    fn reserve_trace(&mut self, bytes: usize) -> bool {
        let fits = self.traced_bytes + bytes <= TRACED_BYTES_MAX;
        if fits {
            self.traced_bytes += bytes;
        }
        fits
    }
}
