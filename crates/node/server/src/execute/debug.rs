//! DEBUG, where `enable-debug-command` allows it.

use rivermark_commands::outcome::KeyType;
use rivermark_commands::query::{KeyProperty, Property};
use rivermark_commands::{Outcome, Query};
use rivermark_config::DebugAccess;
use rivermark_protocol::commands::CommandSpec;
use rivermark_protocol::commands::parsed::{DebugCommand, PauseScope};
use rivermark_protocol::{Frame, ReplyError};
use rivermark_types::StreamKey;

use crate::clients::{Client, Clients};
use crate::cluster::shards::Shards;
use crate::process::clock::set_skew_ms;

/// # Errors
/// `enable-debug-command` forbids DEBUG for this client. All other commands pass.
pub fn allow(access: DebugAccess, client: &Client, spec: &CommandSpec) -> Result<(), ReplyError> {
    if spec.name != "debug" {
        return Ok(());
    }
    match access {
        DebugAccess::Yes => Ok(()),
        DebugAccess::Local if client.peer().ip().to_canonical().is_loopback() => Ok(()),
        DebugAccess::Local | DebugAccess::No => Err(ReplyError::DebugNotAllowed),
    }
}

pub async fn execute(clients: &Clients, shards: &Shards, command: DebugCommand) -> Result<Frame, ReplyError> {
    match command {
        DebugCommand::Sleep(time) => {
            // In-flight requests are answered, and no new ones start. Replication continues on its own threads.
            clients.pauses.pause(time, PauseScope::All);
            tokio::time::sleep(time).await;
            Ok(Frame::OK)
        }
        DebugCommand::Object(key) => object(shards, key).await,
        DebugCommand::ClockSkew(skew_ms) => {
            tracing::warn!(skew_ms, "DEBUG SET-CLOCK-SKEW");
            set_skew_ms(skew_ms);
            Ok(Frame::OK)
        }
        DebugCommand::Log(message) => {
            tracing::warn!(message = %String::from_utf8_lossy(&message), "DEBUG LOG");
            Ok(Frame::OK)
        }
    }
}

async fn object(shards: &Shards, key: StreamKey) -> Result<Frame, ReplyError> {
    if shards.query(Query::KeyType(key.clone())).await? != Outcome::KeyType(KeyType::Stream) {
        return Err(ReplyError::NoSuchKey);
    }
    match shards.query(Query::KeyProperty(KeyProperty { key, property: Property::MemoryBytes })).await? {
        Outcome::Integer(bytes) => {
            Ok(Frame::Simple(format!("refcount:1 encoding:stream memory:{bytes}").into()))
        }
        // The key was deleted after the first query.
        _ => Err(ReplyError::NoSuchKey),
    }
}
