//! Checks of commands that create, move and remove keys, and of the order of commands over several shards.
//!
//! These promises span keys, so they cannot be decided stream by stream as those of a history are. A workload runs many
//! short [`Trial`]s instead, each on keys of its own. One search decides whether a trial has an order of atomic steps
//! that keeps every promise and explains every reply. If it has none, the search is repeated without one promise at a
//! time, to name the one that was broken.

mod checker;
mod model;
mod search;
mod steps;
mod trial;

pub use checker::check;
pub use trial::{
    Action, Command, ExpireForm, Key, Layout, MoveKind, Outcome, PipelineOrder, Request, Trial, Value,
};
