//! The `rivermark` program.

use std::process::ExitCode;

use rivermark_server::program::Allocator;

#[global_allocator]
static ALLOCATOR: Allocator = Allocator;

fn main() -> ExitCode {
    rivermark_server::program::run()
}
