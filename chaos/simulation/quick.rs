//! The seeds that `cargo test` runs. `crates/dev/xtask/src/simulate.rs` lists those of `cargo xtask test`.

use std::process::{Command, ExitCode};

use libtest_mimic::{Arguments, Failed, Trial};

/// Only one, because `cargo test` does not optimise the nodes.
const SEEDS: [&str; 1] = ["2:plain"];

pub fn run() -> ExitCode {
    let trials = SEEDS.map(|seed| Trial::test(format!("seed_{seed}"), move || simulate(seed)));
    libtest_mimic::run(&Arguments::from_args(), trials.into()).exit_code()
}

/// In a process of its own, because a simulation replaces the clocks and the randomness of its process.
fn simulate(seed: &str) -> Result<(), Failed> {
    let output = Command::new(std::env::current_exe()?).args(["one", "--seed", seed]).output()?;
    if output.status.success() {
        return Ok(());
    }
    let [out, errors] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
    Err(format!("{}\n{out}{errors}replay: cargo xtask simulate --seed {seed}", output.status).into())
}
