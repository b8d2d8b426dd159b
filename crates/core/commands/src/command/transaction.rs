//! EXEC: several commands and queries that are applied atomically.

use bytes::Bytes;
use rivermark_types::{StreamKey, versions};

use super::Command;
use crate::codec::{DecodeError, Reader, WireValue as Wire, wire_struct};
use crate::command::QueueCommand;
use crate::query::Query;
use crate::request_keys::RequestKeys;

/// Arguments of EXEC.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Transaction {
    /// Watched keys with the versions they had at WATCH (see [`crate::query::Query::KeyVersions`]).
    pub watches: Vec<(StreamKey, u64)>,
    /// The queued commands, in order.
    pub steps: Vec<Step>,
}

impl Transaction {
    /// Encodes the transaction for an outbox message.
    pub fn pack(&self) -> Bytes {
        let mut packed = Vec::new();
        self.encode(&mut packed);
        packed.into()
    }

    /// # Errors
    /// The bytes do not come from [`Self::pack`].
    pub fn unpack(packed: &Bytes) -> Result<Self, DecodeError> {
        let mut reader = Reader::new(packed);
        let transaction = Self::decode(&mut reader)?;
        reader.finish().map(|()| transaction)
    }

    /// The steps that write.
    pub fn commands(&self) -> impl Iterator<Item = &Command> {
        self.steps.iter().filter_map(|step| match step {
            Step::Command(command) => Some(command),
            Step::Query(_) => None,
        })
    }

    pub fn has_script(&self) -> bool {
        self.commands().any(Command::has_script)
    }

    pub fn needs_memory(&self) -> bool {
        self.commands().any(Command::needs_memory)
    }

    pub fn version(&self) -> u32 {
        self.steps.iter().map(Step::version).fold(versions::FIRST, u32::max)
    }

    pub fn keys(&self) -> RequestKeys<'_> {
        let watched = self.watches.iter().map(|(key, _)| key);
        RequestKeys::Nested(Box::new(watched.chain(self.steps.iter().flat_map(Step::keys))))
    }
}

/// One queued command of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Changes the shard. Must not be a [`Command::Transaction`], a [`Command::Outbox`] or a [`Command::Migration`].
    Command(Command),
    /// Sees the changes made by earlier steps.
    Query(Query),
}

impl Step {
    /// The id of the import, if the step is XIMPORT WRITE.
    pub fn import(&self) -> Option<u64> {
        if let Self::Command(Command::Queue(command)) = self
            && let QueueCommand::ImportWrite { follower, .. } = **command
        {
            Some(follower)
        } else {
            None
        }
    }
}

wire_struct! {
    Transaction { watches, steps }
}

/// Transactions do not nest.
impl Wire for Step {
    fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::Command(command) => {
                out.push(0);
                command.encode(out);
            }
            Self::Query(query) => {
                out.push(1);
                query.encode(out);
            }
        }
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        match reader.byte()? {
            0 => {
                let command = Command::decode(reader)?;
                let is_step = !matches!(
                    command,
                    Command::Transaction(_)
                        | Command::Outbox(_)
                        | Command::Migration(_)
                        | Command::Evaluated(_)
                        | Command::Packed(_)
                );
                is_step.then_some(Self::Command(command)).ok_or(DecodeError::Invalid("step of a transaction"))
            }
            1 => Query::decode(reader).map(Self::Query),
            tag => Err(DecodeError::UnknownTag { kind: "Step", tag }),
        }
    }
}
