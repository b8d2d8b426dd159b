//! Access control on this node: the cluster's compiled users, authentication, permission checks and the ACL log.

mod accounts;
pub mod audit;
mod control;
mod denied;
mod log;
mod meter;
mod permit;
mod retire;
mod share;
mod users_known;

pub use accounts::{Principal, Principals};
pub use control::Access;
pub use denied::{denied, denied_by_exec, denied_in_dry_run, log_subject};
pub use log::{AclLog, Context, Entry, Reason};
pub use meter::{Meter, Reading};
pub use permit::Permit;
pub use retire::retire_connections_of_deleted_users;
pub use share::MeterShare;
pub use users_known::UsersKnown;
