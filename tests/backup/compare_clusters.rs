//! `cargo run -p rivermark-tests --example compare-clusters PORT PORT` compares two clusters on this machine.

mod compare;

use anyhow::Context;

fn main() -> anyhow::Result<()> {
    let ports: Option<Vec<u16>> = std::env::args().skip(1).map(|port| port.parse().ok()).collect();
    let ports = ports
        .and_then(|ports| ports.try_into().ok())
        .context("expected two arguments: the client port of one node in each cluster")?;
    println!("equal: {} streams, users and settings", compare::compare(ports)?);
    Ok(())
}
