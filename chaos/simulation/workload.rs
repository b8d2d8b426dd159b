//! The clients that only the simulation has. The others are in `rivermark_workload`.

pub mod accounts;
pub mod values;
