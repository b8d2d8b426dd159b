//! `rivermark backup` and `rivermark restore` with real clusters.

mod archive;
mod archive_health;
pub(crate) mod archiver;
mod benchmark;
mod bucket;
mod compare;
pub(crate) mod consistency;
mod contents;
mod existing;
mod faults;
mod join;
mod libraries;
mod merge;
mod migration;
pub(crate) mod operator;
mod queues;
mod refusals;
mod resharding;
mod results;
mod room;
mod seaweedfs;
mod standby;
mod unfinished;
mod values;
