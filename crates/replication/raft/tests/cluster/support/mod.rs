//! Helpers for the cluster tests.

mod links;
mod nodes;

pub use links::{Links, Way};
pub use nodes::{Cluster, Running, Session, add, key, length, wait, wait_or_show};
