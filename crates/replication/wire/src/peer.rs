//! Messages between routers and leaders.
#![allow(missing_docs, reason = "generated code; the proto file documents it")]
include!("../../../../proto/generated/rivermark.peer.v1.rs");
