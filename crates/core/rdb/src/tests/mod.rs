//! Payloads that servers made, and what damage does to them.

mod damage;
mod file;
mod fixtures;
mod footer;
