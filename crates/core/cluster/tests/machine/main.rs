//! Tests the metadata machine through its public interface: transitions, encodings, goals and leader targets.

mod damage;
mod encoding;
mod goals;
mod leaders;
mod strategies;
mod transitions;
mod users;
