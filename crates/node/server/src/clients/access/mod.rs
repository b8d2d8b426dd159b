//! Access control on this node: the cluster's compiled users, authentication, permission checks and the ACL log.

mod accounts;
pub mod audit;
mod control;
mod denied;
mod log;
mod permit;
mod retire;
mod users_known;

pub use accounts::{Principal, Principals};
pub use control::Access;
pub use denied::{denied, denied_by_exec, denied_in_dry_run, log_subject};
pub use log::{AclLog, Context, Entry, Reason};
pub use permit::Permit;
pub use retire::retire_connections_of_deleted_users;
pub use users_known::UsersKnown;
