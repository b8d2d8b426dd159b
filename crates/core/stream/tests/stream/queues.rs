//! Policies, on two shards whose time the tests set. Commands are written as a client would send them.

mod carrying;
mod counts;
mod delays;
mod leases;
mod letters;
mod random;
mod retention;
mod scale;
mod shards;
