//! The workload that the simulation and chaos runs share: clients that record what they send and receive for the oracle.
//!
//! Start at [`Actor`], or at [`Queues`] for streams with policies. Each program provides its network as [`Nodes`].

mod actor;
mod client;
pub mod commands;
mod connection;
mod queues;
mod recorder;
mod transaction;

pub use actor::{Actor, GROUP, Workload, drain};
pub use client::Client;
pub use connection::{Connection, Nodes};
pub use queues::{QueueOptions, Queues};
pub use recorder::Recorder;
