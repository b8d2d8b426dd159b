//! `rivermark backup` and `rivermark restore` with real clusters.

mod archive;
mod archiver;
mod benchmark;
mod bucket;
mod compare;
mod consistency;
mod contents;
mod existing;
mod faults;
mod merge;
mod migration;
mod operator;
mod queues;
mod refusals;
mod resharding;
mod seaweedfs;
mod unfinished;
mod values;
