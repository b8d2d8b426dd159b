//! The page that every node serves, and the JSON routes with the same figures.

pub mod backend;
pub mod gate;
pub mod origin;
pub mod ticket;

mod json;
mod routes;

pub use json::refuse;
pub use routes::Console;
