//! The tests that take long or need other programs. Each module is a step of `cargo xtask test`.

mod backup;
mod cluster;
mod compat;
mod compose;
mod import;
mod redis_rs;
mod sizing;
mod tidy;
