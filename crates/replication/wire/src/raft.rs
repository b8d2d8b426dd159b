//! Raft messages between nodes.
#![allow(missing_docs, reason = "generated code; the proto file documents it")]
include!("../../../../proto/generated/rivermark.raft.v1.rs");
