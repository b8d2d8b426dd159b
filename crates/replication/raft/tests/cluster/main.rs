//! Whole nodes without the part that serves clients, connected over loopback. All tests are in one program, because building one
//! takes longer than running it.

mod added_shards;
mod divergence;
mod faults;
mod lagging;
mod lost_disks;
mod migrations;
mod nodes;
mod reads;
mod snapshots;
mod support;
mod wrong_disks;
