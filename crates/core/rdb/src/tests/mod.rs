//! Payloads that servers made, and what damage does to them.

mod damage;
mod file;
mod made;
mod seal;
