//! The checkers that only the simulation uses. Those that `rivermark chaos` uses too are in `rivermark_oracle`.

pub mod accounts;
pub mod availability;
pub mod keyspace;
pub mod pubsub;
pub mod scans;
pub mod values;
