//! What a shard is asked and what it answers: commands, queries, their outcomes and effects, and the encoding
//! of all of them.
//!
//! **Pure**, and without the machine that applies them, which is in the crate `stream`. So most of the server does not
//! have to be built again when the machine changes.

pub mod allowance;
pub mod batch;
pub mod codec;
pub mod command;
pub mod fields;
pub mod outcome;
pub mod query;
pub mod varint;

mod effect;
mod request_keys;
mod state_machine;
mod tally;

pub use batch::{Batch, Part, PartOutcome};
pub use codec::{BatchBuilder, DecodeError, PartBuilder};
pub use command::Command;
pub use effect::Effect;
pub use fields::{Entries, Fields};
pub use outcome::{Outcome, Rejection};
pub use query::Query;
pub use request_keys::RequestKeys;
pub use state_machine::{Answer, Applied, Attempt, Discarded, Image, MachineKind, Pieces, StateMachine};
pub use tally::Tally;
