//! Tests the log with the consensus engine's conformance suite, crashes at every operation, damage to every
//! bit, full and failing disks, and many concurrent writers.

mod concurrent;
mod crash_points;
mod damage;
mod engine_suite;
mod faults;
mod harness;
mod reads;
mod recycling;
mod resealed;
mod unsynced_tail;
