//! Stream inspection on a running node: [`StatsScanner`] keeps a table of statistics for each replica, the [`Responder`]
//! serves requests from these replicas, and a [`ClusterQuery`] queries the right nodes and merges their responses.

mod cluster_query;
mod logs;
mod misses;
mod responder;
mod scanner;

pub use cluster_query::ClusterQuery;
pub use responder::Responder;
pub use scanner::StatsScanner;
