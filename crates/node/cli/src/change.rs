//! `rivermark add | consume | ack | trim | seek | delete`: they send commands to a node's JSON routes.

mod add;
mod arguments;
mod consume;
mod destructive;
mod input;

use std::process::ExitCode;

use anyhow::Context;
use rivermark_inspect::{CommandReply, CommandsRequest, Text};

pub use self::arguments::{Change, Consent};
use crate::client::{Client, ReadEndpoint};
use crate::inspect::with_client;

pub fn run(command: &Change, read_endpoint: ReadEndpoint) -> ExitCode {
    with_client(&command.stream().connection, read_endpoint, async |client| match command {
        Change::Add(arguments) => add::run(client, arguments).await,
        Change::Consume(arguments) => consume::run(client, arguments).await,
        Change::Ack(arguments) => consume::acknowledge(client, arguments).await,
        Change::Trim(arguments) => destructive::trim(client, arguments).await,
        Change::Seek(arguments) => destructive::seek(client, arguments).await,
        Change::Delete(command) => destructive::delete(client, command).await,
    })
}

async fn send_all(client: &Client, request: &CommandsRequest) -> anyhow::Result<Vec<CommandReply>> {
    client.post("/v1/commands", serde_json::to_vec(request)?.into()).await
}

pub(crate) async fn send(client: &Client, db: u8, command: Vec<Text>) -> anyhow::Result<CommandReply> {
    let request = CommandsRequest { db, commands: vec![command], load: None };
    send_all(client, &request).await?.pop().context("the node's response is empty")
}
