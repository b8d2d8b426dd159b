//! This node's client connections, for users who may run CLIENT LIST and CLIENT KILL.

use bytes::Bytes;
use rivermark_inspect::clients::{ClientListing, ClientRef, ClientRow, ClientsRequest};
use rivermark_inspect::{Failure, Text};
use rivermark_raft::offload;
use rivermark_server::clients::access::Principal;
use rivermark_server::clients::{Client, Clients};
use rivermark_types::{ConnectionId, DatabaseIndex};

pub(super) const LIST: &str = "client|list";
pub(super) const KILL: &str = "client|kill";
/// Clients choose their names, at any length.
const NAME_BYTES_MAX: usize = 256;

pub(super) fn check(account: &Principal, command: &str) -> Result<(), Failure> {
    if account.may(command, DatabaseIndex::default(), b"") {
        Ok(())
    } else {
        Err(Failure::may_not_run(command))
    }
}

pub(super) async fn list(
    account: &Principal,
    clients: &Clients,
    node: u64,
    request: &ClientsRequest,
) -> Result<ClientListing, Failure> {
    check(account, LIST)?;
    let all = clients.all();
    let request = request.clone();
    // With tens of thousands of connections, this would delay their commands.
    let listing = offload(move || request.select(all.iter().map(|client| row(node, client)))).await;
    listing.map_err(|_| Failure::Unavailable(format!("node {node} is shutting down")))
}

/// Returns whether the connection was still open.
pub(super) fn close(account: &Principal, clients: &Clients, wanted: &ClientRef) -> Result<bool, Failure> {
    check(account, KILL)?;
    let found = clients.get(ConnectionId::new(wanted.id));
    let Some(client) = found.filter(|client| client.peer().to_string() == wanted.address) else {
        return Ok(false);
    };
    client.kill();
    Ok(true)
}

pub(super) fn close_user(account: &Principal, clients: &Clients, user: &Text) -> Result<u64, Failure> {
    check(account, KILL)?;
    let mut closed = 0;
    for client in clients.all().into_iter().filter(|client| *client.account().name() == user.0) {
        client.kill();
        closed += 1;
    }
    Ok(closed)
}

fn row(node: u64, client: &Client) -> ClientRow {
    let info = client.info();
    let clipped = |name: &Bytes| Text(name.slice(..name.len().min(NAME_BYTES_MAX)));
    ClientRow {
        node,
        id: client.id.get(),
        address: client.peer().to_string(),
        name: clipped(&info.name),
        user: clipped(info.account.name()),
        library: clipped(&info.library_name),
        library_version: clipped(&info.library_version),
        db: info.database,
        age_ms: client.age().as_millis() as u64,
        idle_ms: client.idle().as_millis() as u64,
        last_command: (info.command != "NULL").then(|| info.command.to_owned()),
        commands: info.commands,
        memory_bytes: client.memory_bytes() as u64,
        is_blocked: client.is_blocked(),
    }
}
