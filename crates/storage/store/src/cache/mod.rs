//! A small ordered cache on disk for data that can be rebuilt: the topology as a node last saw it, which a
//! router uses until it has reached a peer.
//!
//! The cache uses sled, whose flush does not force data onto the disk. So the cache is trusted only under
//! three conditions, all enforced here. First, a single writer thread works in lockstep: it applies a batch,
//! flushes sled, calls fdatasync itself, and only then starts the next batch. Second, a counter inside sled
//! must equal the one in a marker file that we sync ourselves. Third, every value has a checksum, and all of
//! them are verified when the cache is opened. If anything is wrong, or an earlier open was never completed,
//! the cache is wiped and starts empty. Losing it must therefore cost nothing but time: never keep the only
//! copy of anything here.
//!
//! sled opens real files, so the cache needs a directory of the operating system and cannot use the `FileSystem`
//! trait. Simulations run without it.

mod cache;
mod error;
mod marker;
#[cfg(test)]
mod tests;
mod trusted;
mod writer;

pub use cache::{Cache, CacheOrigin, CacheScan, Change};
pub use error::CacheError;
