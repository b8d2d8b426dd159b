//! The changes that the console can make. Each starts as a `plan`: a preview of its effect, and the confirmation that
//! it requires. The [`dialog`] shows the plan, and rebuilds it from the submitted form before it runs.

pub(crate) mod dialog;
mod effects;
mod policy_effects;

mod add;
mod client;
mod cluster;
mod consumer;
mod cut;
mod delete;
mod pending;
mod plan;
mod policy;
mod policy_form;
mod shell;
