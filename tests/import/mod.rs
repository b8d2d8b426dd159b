//! `rivermark import` between real servers. Unless a test names another, the source is the `redis-server` in `PATH`.

pub(crate) mod client;
mod conflicts;
mod copying;
mod deployment;
mod files;
mod following;
mod link;
mod losses;
mod migration;
mod newer;
pub(crate) mod program;
mod queues;
mod redis_cluster;
mod sources;
mod standby;
mod tls;
mod values;
mod verdicts;
