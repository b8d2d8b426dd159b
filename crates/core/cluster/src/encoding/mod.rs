//! The encodings, one per file. Tags appear only here, and they are durable.

mod command;
mod goal;
mod migration;
mod outcome;
mod recovery;
pub(crate) mod snapshot;
mod topology;
mod user;
