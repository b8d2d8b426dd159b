//! Differential tests against a real redis-server: both must give the same replies to commands that both know. Start
//! reading at `differential.rs`.

mod client;
mod command_table;
mod copies;
mod differences;
mod differential;
mod generator;
mod normalise;
mod operators;
mod player;
mod report;
mod sequence;
mod shrink;
mod users;

use rivermark_tests::environment_number;
