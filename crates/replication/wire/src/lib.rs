//! The gRPC messages and services between processes, generated from `proto/`. Start reading at [`raft`] for
//! replication, [`peer`] for forwarded requests, or [`backup`].
//!
//! The only user of prost. Payload bytes are already encoded by the machines' own versioned encodings and
//! pass through as shared slices.

pub mod backup;
pub mod peer;
pub mod raft;
