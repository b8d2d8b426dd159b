//! `rivermark top | streams | groups | peek`: they ask a node's JSON routes, and change nothing.

mod arguments;
mod condition;
mod lists;
mod peek;
mod repeat;
mod table;
mod top;

use std::process::ExitCode;

use rivermark_output::remark;

use crate::client::{Client, Failure, ReadEndpoint};
pub use crate::inspect::arguments::{Look, ReportFormat};
use crate::inspect::repeat::Verdict;

/// Runs a command. `configured` reads where a node listens from its configuration file.
pub fn run(look: &Look, configured: ReadEndpoint) -> ExitCode {
    let verdict = perform(look, configured).unwrap_or_else(|error| {
        remark!("rivermark: {error:#}");
        if matches!(error.downcast_ref(), Some(Failure::Missing(_))) {
            Verdict::Failed
        } else {
            Verdict::Unknown
        }
    });
    ExitCode::from(verdict as u8)
}

fn perform(look: &Look, configured: ReadEndpoint) -> anyhow::Result<Verdict> {
    let verdict = tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
        let client = Client::log_in(look.source(), configured).await?;
        match look {
            Look::Top(arguments) => top::run(&client, arguments).await,
            Look::Streams(arguments) => lists::streams(&client, arguments).await,
            Look::Groups(arguments) => lists::groups(&client, arguments).await,
            Look::Peek(arguments) => peek::run(&client, arguments).await,
        }
    })?;
    match rivermark_output::failure() {
        Some(error) => anyhow::bail!("the output could not be written: {error}"),
        None => Ok(verdict),
    }
}
