//! Reads the data directory of a stopped node without changing it.

pub(crate) mod read_only_overlay;
pub(crate) mod reader;
