//! The workload that the simulation and chaos runs share: clients that record what they send and receive for the oracle.
//!
//! Start at [`Actor`], or at [`Queues`] for streams with policies. Every client sends through a [`Session`], into one [`Recorder`].
//! Each program provides its network as [`Nodes`].

mod actor;
mod client;
pub mod commands;
mod connection;
mod exchange;
mod queues;
mod recorder;
pub mod replies;
mod session;

pub use actor::{Actor, GROUP, Workload, drain};
pub use client::Client;
pub use connection::{Connection, Nodes};
pub use exchange::{Exchange, Words, to_words, words};
pub use queues::{QueueOptions, Queues};
pub use recorder::Recorder;
pub use session::{RECONNECT_PAUSE, Session};
