//! The workload that the simulation and chaos runs share: clients that record what they send and receive for the oracle.
//!
//! Start at [`Actor`], at [`Queues`] for streams with policies, at [`Auditor`] for accounts, or at [`ValueClients`].
//! Each program provides its network as [`Nodes`].

mod accounts;
mod actor;
mod client;
pub mod commands;
mod connection;
mod queues;
mod recorder;
mod transaction;
mod values;

pub use accounts::{AUDITED_GROUPS, Auditor};
pub use actor::{Actor, GROUP, Workload, drain};
pub use client::Client;
pub use connection::{Connection, Nodes};
pub use queues::{QueueOptions, Queues};
pub use recorder::Recorder;
pub use values::ValueClients;
