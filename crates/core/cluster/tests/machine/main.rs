//! Tests the metadata machine through its public interface: transitions, encodings and leader targets.

mod damage;
mod encoding;
mod leaders;
mod strategies;
mod transitions;
mod users;
