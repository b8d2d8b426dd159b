//! The pages that only read, and the tables that they share.

pub mod cluster;
pub mod entry;
pub mod frame;
pub mod group;
pub mod lists;
pub mod logs;
pub mod stream;
pub mod tables;

mod value;
mod verdict;
