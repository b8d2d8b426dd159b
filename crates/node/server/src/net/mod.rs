//! The connections of clients.

mod aside;
pub mod connection;
pub mod linger;
pub mod listener;
pub mod order;
pub mod pipeline;
mod portion;
pub mod read_pace;
pub mod run;
pub mod socket;
pub mod stream;
pub mod writes;
