//! `rivermark top | streams | groups | queues | peek | keys | get | channels`: they ask a node's JSON routes, and change nothing.

mod arguments;
mod condition;
mod keys;
mod lists;
mod peek;
mod queues;
mod repeat;
pub(crate) mod table;
mod top;

use std::process::ExitCode;

use rivermark_input::ConnectionArguments;
use rivermark_output::result;

use crate::client::{Client, Failure, ReadEndpoint};
pub use crate::inspect::arguments::Inspect;
pub(crate) use crate::inspect::arguments::text;
pub(crate) use crate::inspect::peek::{FIELDS_SHOWN, VALUE_BYTES_SHOWN, fields, line};
pub(crate) use crate::inspect::repeat::{Verdict, repeat_until};

/// Runs a command. `read_endpoint` reads where a node listens from its configuration file.
pub fn run(command: &Inspect, read_endpoint: ReadEndpoint) -> ExitCode {
    with_client(command.source(), read_endpoint, async |client| match command {
        Inspect::Top(arguments) => top::run(client, arguments).await,
        Inspect::Streams(arguments) => lists::streams(client, arguments).await,
        Inspect::Groups(arguments) => lists::groups(client, arguments).await,
        Inspect::Queues(arguments) => queues::run(client, arguments).await,
        Inspect::Keys(arguments) => keys::list(client, arguments).await,
        Inspect::Get(arguments) => keys::get(client, arguments).await,
        Inspect::Channels(arguments) => keys::channels(client, arguments).await,
        Inspect::Peek(arguments) => peek::run(client, arguments).await,
    })
}

/// Logs in, runs a command, and turns its result into an exit code.
pub(crate) fn with_client(
    connection: &ConnectionArguments,
    read_endpoint: ReadEndpoint,
    command: impl AsyncFnOnce(&Client) -> anyhow::Result<Verdict>,
) -> ExitCode {
    let verdict = perform(async { command(&Client::log_in(connection, read_endpoint).await?).await });
    let verdict = verdict.unwrap_or_else(|error| {
        result::fail(&format!("{error:#}"));
        if matches!(error.downcast_ref(), Some(Failure::Missing(_))) {
            Verdict::Failed
        } else {
            Verdict::Unknown
        }
    });
    ExitCode::from(verdict as u8)
}

fn perform(command: impl Future<Output = anyhow::Result<Verdict>>) -> anyhow::Result<Verdict> {
    let verdict = tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(command)?;
    match rivermark_output::failure() {
        Some(error) => anyhow::bail!("cannot write the output: {error}"),
        None => Ok(verdict),
    }
}
