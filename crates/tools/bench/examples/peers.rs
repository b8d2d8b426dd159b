//! `rivermark bench` with the clients of all peers, which the program under test is shipped without.

use clap::Parser;
use rivermark_bench::BenchArguments;

#[derive(Parser)]
enum Arguments {
    Bench(BenchArguments),
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> anyhow::Result<()> {
    let Arguments::Bench(arguments) = Arguments::parse();
    rivermark_bench::run(&arguments).await
}
