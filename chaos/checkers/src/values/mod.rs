//! The promises of values and locks. They are recorded separately from the history, as [`Values`].

mod checker;
mod collections;
pub mod counters;
mod hash;
pub mod locks;
mod model;
pub mod pops;
mod reply;
pub mod sequences;

pub use checker::{Values, check};
pub use model::{Contents, DUMP, Model, Summary};
pub use reply::{HYPERLOGLOG, Reply};
