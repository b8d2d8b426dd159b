//! The pages that only read, and the tables that they share.

pub(crate) mod channels;
pub(crate) mod clients;
pub(crate) mod cluster;
pub(crate) mod dead_letters;
pub(crate) mod defaults;
pub(crate) mod delayed;
pub(crate) mod entry;
pub(crate) mod frame;
pub(crate) mod functions;
pub(crate) mod group;
pub(crate) mod keys;
pub(crate) mod lists;
pub(crate) mod logs;
pub(crate) mod policy;
pub(crate) mod queue;
pub(crate) mod queues;
pub(crate) mod search;
pub(crate) mod stream;
pub(crate) mod tables;
pub(crate) mod usage;

mod charts;
mod problems;
pub(crate) mod resources;
mod value;
mod verdict;
