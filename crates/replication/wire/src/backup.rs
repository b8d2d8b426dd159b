//! Between nodes and the programs that back them up and restore them.
#![allow(missing_docs, reason = "generated code; the proto file documents it")]
include!("../../../../proto/generated/rivermark.backup.v1.rs");
