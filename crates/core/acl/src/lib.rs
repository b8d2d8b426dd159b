//! Access control: the rules of ACL SETUSER, and permission checks. Start reading at [`Permissions::check`].
//!
//! **Pure.** A user is a [`rivermark_cluster::User`], stored by the metadata machine; the commands that its
//! rules refer to are those of [`rivermark_protocol::commands::table`]. This crate combines the two:
//!
//! - [`rules`] changes a definition according to the rules of ACL SETUSER;
//! - [`describe`] formats a definition as such rules;
//! - [`Permissions`] is a definition compiled against the command table, and decides whether a request may run;
//! - [`password`] hashes and compares passwords.
//!
//! This crate does not know about connections, or which user is logged in on them.

pub mod describe;
mod name_set;
pub mod password;
mod permissions;
mod rule_fault;
pub mod rules;
mod selector_rules;

pub use crate::permissions::{AllowedKeys, Denial, Permissions};
pub use crate::rule_fault::RuleFault;
pub use crate::rules::RuleError;

#[cfg(test)]
mod tests;
