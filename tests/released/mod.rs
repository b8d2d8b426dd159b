//! Compatibility with what earlier releases stored and offered. Rolling upgrades need their builds: see `cluster/upgrade.rs`.

mod data;
mod surface;
