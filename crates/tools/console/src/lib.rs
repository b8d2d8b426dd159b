//! The web console that every node serves, and the JSON routes with the same statistics. Start reading at [`Console`].
//!
//! `routes` authenticates the user with `gate`, and calls one of the `views` or `changes`. These describe a page with
//! the parts in `html`, whose templates escape all text. The node is behind the traits of [`backend`].

pub mod backend;

mod changes;
mod commands;
mod context;
mod gate;
mod html;
mod json;
mod login;
mod origin;
mod policies;
mod routes;
mod ticket;
mod views;

pub use json::refuse;
pub use routes::Console;
pub use views::resources::describe_storage;
