//! `--values`: strings, hashes, sets, sorted sets and lists.
//!
//! A value has no ids and no summary, so each pass reads all of it. What the import keeps is a hash of each member while it
//! works on a value, and a fingerprint of the whole value between passes. Start reading at `plan::step`.

pub(crate) mod check;
pub(crate) mod contents;
pub(crate) mod findings;
mod fingerprint;
pub(crate) mod mirror;
mod plan;
pub(crate) mod prune;
pub(crate) mod read;
mod save;
mod unchanged;
pub(crate) mod write;

pub(crate) use self::save::save;
