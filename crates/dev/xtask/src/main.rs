//! The developer's commands. Continuous integration runs `cargo xtask setup`, `cargo test` and `cargo xtask test`.
//!
//! Start at [`Command`], which lists them. Each has a module of its name, here or in [`measure`].

mod chaos;
mod compile;
mod fuzz;
mod guided;
mod image;
mod kubernetes;
pub(crate) mod measure;
mod model;
mod package;
mod plan;
mod proto;
mod release_check;
mod releases;
mod setup;
mod simulate;
mod suites;
mod test;
mod timeout;
mod tools;
mod workspace;

use clap::{Parser, Subcommand};

use crate::measure::{bench, failover, instructions, soak};

/// Rivermark's developer commands.
#[derive(Parser)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// List and install what `cargo xtask test` needs. No other command installs anything.
    Setup(setup::SetupArguments),
    /// Run the tests that a change must pass beside those of `cargo test`.
    Test(test::TestArguments),
    /// Run the test suites of client libraries against a cluster: docs/contributing/testing.md.
    Clients(suites::ClientsArguments),
    /// Build earlier releases from their commits into target/releases, for the upgrade tests: docs/contributing/testing.md.
    Releases,
    /// Check what only a release needs: the API documentation, and the licences and advisories of dependencies.
    ReleaseCheck,
    /// Measure Rivermark beside redis-server or NATS, in one run: docs/reference/performance.md.
    Bench(bench::BenchArguments),
    /// Count the instructions, task polls, allocations, system calls and context switches of a write:
    /// docs/contributing/benchmarks.md.
    Instructions(instructions::InstructionsArguments),
    /// Build the program optimised for a recorded load: the fastest build, and the slowest to make.
    BuildGuided,
    /// Generate the code of the messages between nodes from proto/.
    Proto,
    /// Build a container image of the program as it is shipped.
    Image(image::ImageArguments),
    /// Build and test everything that is shipped, in target/package: a Debian package, a tarball, a container
    /// image.
    Package(package::PackageArguments),
    /// Check that memory and disk stay bounded while streams are trimmed, or while clients and keys come and go.
    Soak(soak::SoakArguments),
    /// Inject faults into real processes under load, and check the history with the oracle: docs/contributing/testing.md.
    Chaos(chaos::ChaosArguments),
    /// Install, scale, upgrade and break the Helm chart on a real Kubernetes: docs/operating/kubernetes.md.
    Kubernetes(kubernetes::KubernetesArguments),
    /// Measure how long clients wait when a leader dies or leaves, over many trials: docs/reference/performance.md.
    Failover(failover::FailoverArguments),
    /// Compare random conversations with redis-server's, or feed damaged bytes to every decoder:
    /// docs/contributing/testing.md.
    Fuzz(fuzz::FuzzArguments),
    /// Search every order of events, within bounds, in a shard whose nodes lose their disks:
    /// docs/decisions/0015-a-lost-disk-is-a-dead-voter.md.
    Model(model::ModelArguments),
    /// Inject faults into simulated nodes as seeds decide, and check the history with the oracle: docs/contributing/simulation.md.
    Simulate(simulate::SimulateArguments),
}

fn main() -> anyhow::Result<()> {
    match Arguments::parse().command {
        Command::Setup(arguments) => setup::run(&arguments),
        Command::Test(arguments) => test::run(&arguments),
        Command::Clients(arguments) => suites::run(&arguments),
        Command::Releases => releases::run(),
        Command::ReleaseCheck => release_check::run(),
        Command::Bench(arguments) => bench::run(&arguments),
        Command::Instructions(arguments) => instructions::run(&arguments),
        Command::BuildGuided => guided::run(),
        Command::Proto => proto::run(),
        Command::Image(arguments) => image::run(&arguments),
        Command::Package(arguments) => package::run(&arguments),
        Command::Soak(arguments) => soak::run(&arguments),
        Command::Chaos(arguments) => chaos::run(&arguments),
        Command::Kubernetes(arguments) => kubernetes::run(&arguments),
        Command::Failover(arguments) => failover::run(&arguments),
        Command::Fuzz(arguments) => fuzz::run(&arguments),
        Command::Model(arguments) => model::run(&arguments),
        Command::Simulate(arguments) => simulate::run(&arguments),
    }
}
