//! Messages between nodes and the backup and restore tools.
#![allow(missing_docs, reason = "generated code; the proto file documents it")]
include!("../../../../proto/generated/rivermark.backup.v1.rs");
