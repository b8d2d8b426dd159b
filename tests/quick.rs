//! The black-box tests of `cargo test`. They need no program but ours, except the ignored ones, which `cargo xtask test` runs.

mod crashes;
mod protocol;
mod released;
