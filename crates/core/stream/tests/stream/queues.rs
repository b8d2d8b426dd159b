//! Policies, on two shards whose time the tests set. Commands are written as a client would send them.

mod accounts;
mod carrying;
mod counts;
mod dead_letters;
mod delays;
mod fairness;
mod field_expiry;
mod filters;
mod guards;
mod joining;
mod leases;
mod loads;
mod merging;
mod order;
mod ownership;
mod random;
mod recording;
mod reset_time;
mod retention;
mod scale;
mod shards;
mod standby;
mod transactions;
mod values;
