//! Pure routing: from a request and the topology to a plan, or to another node.
//!
//! **Pure.** Which shard leads where and which nodes answer is observed elsewhere and arrives as an
//! argument ([`Observation`]); nothing here remembers anything.
//!
//! [`plan`] says which shards execute a request, [`redirect`] whether a client should go elsewhere (only
//! if the setting `cluster-redirects` says so: by default any node answers for any key),
//! [`cluster_view`] what CLUSTER SLOTS, SHARDS, NODES and INFO tell clients that find leaders themselves, and
//! [`sentinel`] which node is named to clients that are set up for Sentinel.

pub mod cluster_view;
pub mod node_name;
pub mod observation;
pub mod plan;
pub mod redirect;
pub mod sentinel;
pub mod slices;
pub mod transport;

pub use node_name::NodeName;
pub use observation::Observation;
pub use plan::{
    GroupReadSequence, Incomplete, Join, PartEnd, Plan, Reached, TransactionPlan, Unroutable, by_shard,
    plan_command, plan_move, plan_query, plan_transaction,
};
pub use redirect::Redirect;
pub use transport::Transport;
