//! The health of a cluster and the reasons for it, as status, doctor, INFO and the metrics show them.

mod absences;
mod advice;
pub(crate) mod archive;
mod assembly;
pub(crate) mod certificates;
pub mod checks;
pub mod doctor;
pub(crate) mod events;
pub mod goal;
pub(crate) mod history;
pub(crate) mod monitor;
pub(crate) mod pressure;
pub(crate) mod readiness;
mod replica_report;
pub(crate) mod routers;
pub(crate) mod serving;
pub mod shard_changes;
mod shard_status;
pub(crate) mod sharing;
pub mod standby;
pub mod status;
pub mod usage;
pub mod values;
pub mod workload;

/// A replica counts as caught up while it trails the commit by no more log entries than this.
pub const LAG_READY_MAX: u64 = 1024;

pub use self::checks::refusals::kind as kind_of_refusal;
