//! How a node runs its work, with the switches that the simulation needs: tasks, blocking work, periodic ticks, and mutants.

pub mod mutants;
mod offload;
mod ticker;

pub use offload::{
    delay_inline_work, disable_offloading, drop_in_background, is_offloading_disabled, offload,
    offload_detached, offload_low_priority, spawn,
};
pub use ticker::Ticker;
