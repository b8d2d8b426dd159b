//! Tests with payloads from real servers, intact and damaged.

mod damage;
mod file;
mod fixtures;
mod footer;
mod values;
