//! The tests that take long or need other programs. Each module is a step of `cargo xtask test`.

mod backup;
mod cluster;
mod compat;
mod compose;
mod gaps;
mod import;
mod other_users;
mod redis_rs;
mod sizing;
mod tidy;
