//! `cargo xtask fuzz` runs more random tests than a change must pass.

use std::path::Path;
use std::process::Command;

use anyhow::{Result, bail};
use clap::Args;

use crate::compile::{Kind, build_for_tests, test_program};
use crate::tools::NEWEST_REDIS;
use crate::workspace::build_release;

#[derive(Args)]
pub struct FuzzArguments {
    /// Number of conversations to hold with both redis-server and a cluster, whose replies must be equal.
    #[arg(long, default_value_t = 100_000)]
    sequences: u64,
    /// Number of the first conversation, to continue after another run.
    #[arg(long, default_value_t = 0)]
    first: u64,
    /// Chooses the conversations, or the damage.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Instead, feed damaged bytes to every decoder, for this long each.
    #[arg(long, value_name = "SECONDS")]
    decoders: Option<u64>,
}

/// Compares conversations with redis-server's, or tests the decoders.
///
/// # Errors
/// If a build fails, replies differ, or a decoder fails.
pub fn run(arguments: &FuzzArguments) -> Result<()> {
    let seed = arguments.seed.to_string();
    if let Some(seconds) = arguments.decoders {
        let found = build_for_tests(&["--tests"])?;
        for program in found.0.iter().filter(|artifact| artifact.kind == Kind::Test) {
            let mut tests = program.tests();
            tests.args(["damage", "--nocapture"]);
            run_checked(tests.env("FUZZ_SECONDS", seconds.to_string()).env("FUZZ_SEED", &seed))?;
        }
        return Ok(());
    }
    let redis = NEWEST_REDIS.find()?;
    // With a debug build, each conversation takes three times as long.
    let binary = build_release()?;
    let mut test = test_program("extended")?.tests();
    test.args(["random_sequences", "--nocapture"])
        .env("RIVERMARK_BIN", binary)
        .env("RIVERMARK_TEST_REDIS", redis);
    test.env("COMPAT_SEQUENCES", arguments.sequences.to_string());
    test.env("COMPAT_FIRST", arguments.first.to_string()).env("COMPAT_SEED", seed);
    run_checked(in_memory(&mut test))
}

fn run_checked(tests: &mut Command) -> Result<()> {
    if !tests.status()?.success() {
        bail!("a test failed");
    }
    Ok(())
}

/// Space that the logs of a three-node cluster may need, in bytes.
const CLUSTER_BYTES_MAX: u64 = 4 << 30;

/// Lets tests that compare replies keep their clusters' data in memory, if it fits. Otherwise they
/// would spend most of their time waiting for the disk, which is not what they test.
pub fn in_memory(tests: &mut Command) -> &mut Command {
    let directory = Path::new("/dev/shm");
    let free = rustix::fs::statvfs(directory).map_or(0, |found| found.f_bavail * found.f_frsize);
    if free >= CLUSTER_BYTES_MAX { tests.env("TMPDIR", directory) } else { tests }
}
