//! The replicated state machine of one shard: its streams, groups, values, sessions and outbox.
//!
//! **Pure.** There is no clock, no randomness, no I/O, no async and no map with a random order here, so two
//! replicas that apply the same batches hold the same state, byte for byte. Time arrives in the batch,
//! stamped by the leader; XADD's `*` is resolved here from that stamp and the stream's last id.
//!
//! Start at [`Machine::try_apply`]. Commands, queries and their outcomes are defined in the crate `rivermark_commands`. The
//! code that applies a command is in the file of `commands/` named after it, and reads are in `queries/`.

pub mod backup;
mod bounds;
mod chunk_map;
mod commands;
mod cost;
pub mod damage;
pub mod delta;
mod digest;
mod effect;
pub mod erasure;
mod history;
pub mod inspect;
pub mod invariants;
mod keyspace;
pub mod machine;
mod migration;
mod needs;
mod outbox;
pub mod preview;
mod queries;
mod queues;
pub mod readiness;
mod replicated;
pub mod reply_size;
mod session;
mod sizes;
mod snapshot;
mod staging;
mod stream;
mod timers;
mod usage;
mod value;
mod version;
mod view;

pub use crate::bounds::Bounds;
pub use crate::keyspace::ValueTotals;
pub use crate::machine::scripts;
pub use crate::machine::{Applied, Machine};
pub use crate::outbox::outgoing::{LeavingStream, OutboxMessage, PendingMove};
pub use crate::outbox::pieces::StreamPieces;
pub use crate::replicated::{STREAMS, streams_with_sections_of};
pub use crate::snapshot::{
    Chunks, RdbError, RestoreError, Snapshot, SnapshotRestore, convert_dump, dead_letters_in_dump,
    dump_version, is_dump_of_value, records_version,
};
pub use crate::stream::entry_in_job_row;
