//! Stream inspection on a running node: [`StatsScanner`] keeps a table of statistics for each replica, the [`Responder`]
//! serves requests from these replicas, and a [`ClusterQuery`] queries the right nodes and merges their responses.
//! The [`ChartCache`] keeps charts and trends across restarts.

mod chart_cache;
mod clients;
mod cluster_clients;
mod cluster_query;
mod dead_letter_indexes;
mod logs;
mod messages;
mod misses;
mod responder;
mod scanner;
mod search;

pub use chart_cache::ChartCache;
pub use cluster_query::ClusterQuery;
pub use responder::Responder;
pub use scanner::StatsScanner;
pub use search::SearchSlots;
