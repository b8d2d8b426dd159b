//! The basic types that all crates share: ids, keys, names, time, limits. Start at [`StreamKey`] and [`EntryId`].
//!
//! Nothing here reads a clock, a socket or a file. Values of these types have been validated, so code that
//! receives them need not check them again.

mod blob;
pub mod duration;
mod entry_id;
pub mod glob;
mod identity;
mod ids;
mod integer;
mod iso_time;
mod keys;
pub mod limits;
mod names;
mod random;
mod replica_id;
pub mod room;
mod score;
pub mod size;
mod slot;
mod time;
mod time_id;
pub mod versions;

pub use blob::{BlobRef, Roots, SectionRef};
pub use entry_id::{EntryId, ParseEntryIdError};
pub use identity::{StreamIdentity, StreamUid};
pub use ids::{BlobId, ConnectionId, LogIndex, NodeId, SessionId, ShardId, Term};
pub use integer::parse_integer;
pub use iso_time::IsoTime;
pub use keys::{DatabaseIndex, KeyPosition, StreamKey};
pub use names::{ConsumerName, GroupName};
pub use random::Random;
pub use replica_id::ReplicaId;
pub use score::{Score, number_text};
pub use slot::{SLOT_COUNT, Slot, hash_tag};
pub use time::{Clock, Stamp, UnixMillis};
pub use time_id::TimeId;
