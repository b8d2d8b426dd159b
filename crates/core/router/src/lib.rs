//! Routing: turns a request and the topology into a plan or a redirect. Start reading at [`plan_command`].
//!
//! **Pure.** Shard leaders and node reachability are observed elsewhere and passed in as an [`Observation`]; this crate
//! keeps no state.
//!
//! [`plan`] decides which shards execute a request, and [`redirect`] whether a client is redirected (only if
//! `cluster-redirects` is set: by default any node serves any key). [`cluster_view`] computes CLUSTER SLOTS, SHARDS,
//! NODES and INFO for cluster-aware clients, and [`sentinel`] chooses the master for Sentinel clients.

pub mod cluster_view;
mod node_name;
mod observation;
mod plan;
pub mod redirect;
pub mod sentinel;
pub mod slices;
mod transport;

pub use node_name::NodeName;
pub use observation::Observation;
pub use plan::{
    ApplyReport, GroupReadSequence, IncompleteWrite, Join, PartResult, Plan, TransactionPlan, Unroutable,
    by_shard, colocated_keys, needs_new_plan, owner_of, plan_command, plan_move, plan_query,
    plan_transaction, route_of, sole_owner,
};
pub use redirect::Redirect;
pub use transport::Transport;
