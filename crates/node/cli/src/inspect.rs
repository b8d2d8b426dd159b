//! `rivermark top | streams | groups | peek`: they ask a node's JSON routes, and change nothing.

mod arguments;
mod condition;
mod lists;
mod peek;
mod repeat;
mod table;
mod top;

use std::process::ExitCode;

use rivermark_output::say_err;

use crate::client::{Client, Failure, ReadEndpoint};
pub use crate::inspect::arguments::{Inspect, ReportFormat};
use crate::inspect::repeat::Verdict;

/// Runs a command. `read_endpoint` reads where a node listens from its configuration file.
pub fn run(command: &Inspect, read_endpoint: ReadEndpoint) -> ExitCode {
    let verdict = perform(command, read_endpoint).unwrap_or_else(|error| {
        say_err!("rivermark: {error:#}");
        if matches!(error.downcast_ref(), Some(Failure::Missing(_))) {
            Verdict::Failed
        } else {
            Verdict::Unknown
        }
    });
    ExitCode::from(verdict as u8)
}

fn perform(command: &Inspect, read_endpoint: ReadEndpoint) -> anyhow::Result<Verdict> {
    let verdict = tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
        let client = Client::log_in(command.source(), read_endpoint).await?;
        match command {
            Inspect::Top(arguments) => top::run(&client, arguments).await,
            Inspect::Streams(arguments) => lists::streams(&client, arguments).await,
            Inspect::Groups(arguments) => lists::groups(&client, arguments).await,
            Inspect::Peek(arguments) => peek::run(&client, arguments).await,
        }
    })?;
    match rivermark_output::failure() {
        Some(error) => anyhow::bail!("cannot write the output: {error}"),
        None => Ok(verdict),
    }
}
