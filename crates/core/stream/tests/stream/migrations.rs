//! Migrations of slots, on shards whose every step the tests order. Commands are written as a client would send them.

mod cluster;
mod dead_letters;
mod fence;
mod images;
mod random;
