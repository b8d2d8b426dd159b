//! The changes that the console can make. Each is first a `plan`: what it would do, and how the user must confirm it.
//! The [`dialog`] shows the plan, and makes it again from the submitted form before it runs.

pub mod dialog;

mod add;
mod cluster;
mod cut;
mod pending;
mod plan;
mod shell;
