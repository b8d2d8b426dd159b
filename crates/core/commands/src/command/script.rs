//! A script on its way to a shard's leader, and what the leader logs in its place.

use bytes::Bytes;
use rivermark_types::{DatabaseIndex, Slot, StreamKey};

use super::{Command, Step};
use crate::codec::{DecodeError, Reader, decode_command, wire_struct};
use crate::outcome::{Outcome, Rejection};
use crate::request_keys::RequestKeys;
use crate::script::{Extension, Script, ScriptLimits};

/// EVAL, EVALSHA or FCALL, with everything that the leader needs to run it. No replica applies it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScriptCall {
    /// The code, which may lack its source. A leader that has not seen that source answers [`Rejection::SourceMissing`].
    pub script: Script,
    /// The function to call, if the script is a library.
    pub function: Option<Bytes>,
    pub keys: Vec<StreamKey>,
    /// Chooses the shard of a script that declares no keys.
    pub routing_key: Option<StreamKey>,
    /// The slots of its shard, in case that is so new that it does not know them yet.
    pub initial_slots: Vec<(Slot, Slot)>,
    pub arguments: Vec<Bytes>,
    pub is_read_only: bool,
    pub ignores_maxmemory: bool,
    /// Whether the client's node is at its own limit of memory.
    pub is_router_full: bool,
    pub limits: ScriptLimits,
    pub extension: Extension,
    pub seed: u64,
    pub caller: Caller,
}

/// The connection that has sent a script.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Caller {
    pub database: DatabaseIndex,
    pub is_resp3: bool,
    /// Whether replies have the fields that Redis added after 7.2.
    pub has_newer_fields: bool,
    /// The user's name and encoded permissions, unless the user may do everything.
    pub user: Option<(Bytes, Bytes)>,
    /// The duration from which a call is reported with its arguments.
    pub traced_micros: Option<u64>,
}

/// The writes and the outcome of a script, or of a transaction with one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Evaluated {
    /// The position of the machine on which the leader ran the batch. At any other, no part of the batch is applied.
    pub position: u64,
    pub writes: Vec<Command>,
    pub outcome: Outcome,
}

/// The writes of a script after its first few, encoded one after another. Decoded all at once, a million writes would take many times
/// the memory of their log entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PackedWrites {
    pub encoded: Bytes,
}

impl PackedWrites {
    /// Decodes the writes, and ends after the first error.
    pub fn iter(&self) -> impl Iterator<Item = Result<Command, DecodeError>> {
        let mut reader = Some(Reader::new(&self.encoded));
        std::iter::from_fn(move || {
            let write =
                decode_command(reader.as_mut().filter(|reader| !reader.is_empty())?).and_then(|write| {
                    let is_nested = matches!(write, Command::Packed(_) | Command::Evaluated(_));
                    if is_nested { Err(DecodeError::Invalid("write of a script")) } else { Ok(write) }
                });
            reader.take_if(|_| write.is_err());
            Some(write)
        })
    }
}

impl ScriptCall {
    pub(crate) fn routing_keys(&self) -> RequestKeys<'_> {
        if self.keys.is_empty() {
            RequestKeys::One(self.routing_key.as_ref())
        } else {
            RequestKeys::List(self.keys.iter())
        }
    }
}

impl Evaluated {
    pub fn refusal(position: u64, rejection: Rejection) -> Self {
        Self { position, writes: Vec::new(), outcome: Outcome::Rejected(rejection) }
    }

    pub(super) fn keys(&self) -> RequestKeys<'_> {
        RequestKeys::Nested(Box::new(self.writes.iter().flat_map(Command::keys)))
    }
}

impl Command {
    /// Decodes what the command has left encoded.
    pub(crate) fn check_packed(&self) -> Result<(), DecodeError> {
        match self {
            Self::Packed(writes) => writes.iter().try_for_each(|write| write.map(drop)),
            Self::Evaluated(evaluated) => evaluated.writes.iter().try_for_each(Self::check_packed),
            _ => Ok(()),
        }
    }

    /// Returns the command itself if it is a script, or the scripts among its steps.
    pub fn script_calls(&self) -> impl Iterator<Item = &ScriptCall> {
        let steps =
            if let Self::Transaction(transaction) = self { Some(transaction.commands()) } else { None };
        let commands = std::iter::once(self).chain(steps.into_iter().flatten());
        commands.filter_map(|command| if let Self::Script(call) = command { Some(&**call) } else { None })
    }

    pub fn script_calls_mut(&mut self) -> Vec<&mut ScriptCall> {
        match self {
            Self::Script(call) => vec![call],
            Self::Transaction(transaction) => {
                let steps = transaction.steps.iter_mut();
                steps
                    .filter_map(|step| {
                        if let Step::Command(Self::Script(call)) = step { Some(&mut **call) } else { None }
                    })
                    .collect()
            }
            _ => Vec::new(),
        }
    }

    #[inline]
    pub fn may_publish(&self) -> bool {
        matches!(self, Self::Script(_) | Self::Publish(_))
            || matches!(self, Self::Transaction(it) if it.commands().any(Self::may_publish))
    }

    /// Whether a leader must replace it by an [`Evaluated`].
    #[inline]
    pub fn has_script(&self) -> bool {
        matches!(self, Self::Script(_)) || matches!(self, Self::Transaction(it) if it.has_script())
    }
}

wire_struct! {
    ScriptCall {
        script, extension: extended, function, keys, routing_key, initial_slots, arguments, is_read_only, ignores_maxmemory,
        is_router_full, limits, seed, caller
    }
    Caller { database, is_resp3, has_newer_fields, user, traced_micros }
    Evaluated { position, writes, outcome }
    PackedWrites { encoded }
}
