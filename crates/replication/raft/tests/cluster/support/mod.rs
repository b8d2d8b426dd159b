//! Helpers for the cluster tests.

mod links;
mod metadata;
mod nodes;

pub use links::{Direction, Links};
pub use nodes::{Cluster, RunningNode, Session, TIMEOUT, add, key, length, wait, wait_or_show};
