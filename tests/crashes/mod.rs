//! Real three-node clusters whose nodes are killed under load.

mod all_nodes;
mod failover;
