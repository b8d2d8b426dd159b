//! The interface of a shard: commands, queries, their outcomes and effects, and the encoding of all of them. Start at
//! [`Command`] and [`Query`].
//!
//! The crate is **pure**. The state machine that applies the commands is in the crate `stream`, so most of the server
//! need not be rebuilt when the machine changes.

pub mod allowance;
pub mod batch;
pub mod codec;
pub mod command;
pub mod dead_letter;
pub mod fields;
pub mod limit;
pub mod outcome;
pub mod path;
pub mod point;
pub mod policy;
pub mod query;
pub mod script;
mod tiered;
pub mod value;
pub mod varint;

mod blobs;
mod effect;
mod preflight;
mod request_keys;
mod state_machine;
mod table;
mod tally;

pub use batch::{Batch, Part, PartOutcome};
pub use blobs::{BlobLocation, BlobResult, Blobs, CachedOnly, Footprint, FreshBlob, MissingBlob, NoBlobs};
pub use codec::{BatchBuilder, DecodeError, PartBuilder};
pub use command::Command;
pub use effect::Effect;
pub use fields::{Entries, Fields};
pub use outcome::{Outcome, Rejection};
pub use preflight::{InFlight, PrefetchPlan, Substitute, Unreadable};
pub use query::Query;
pub use request_keys::{Reach, RequestKeys};
pub use state_machine::{
    Answer, Applied, ApplyError, Attempt, DeferredDrop, EvaluatedBatch, Image, MachineKind, Pieces,
    ScriptRunner, StateMachine,
};
pub use tally::Tally;
pub use tiered::{ImageLookup, SlotImage, Tiered};
