//! Selects the connections of this node for CLIENT LIST, KILL and UNBLOCK, which may have come from another node.

use std::net::SocketAddr;

use bytes::Bytes;
use rivermark_protocol::commands::parsed::{CallerPolicy, ClientsCommand, UnblockReason};
use rivermark_types::ConnectionId;
use rivermark_wire::peer::clients_request::Action;
use rivermark_wire::peer::{ClientsRequest, ClientsResponse};

use super::{Client, Clients};

pub fn request_for(command: ClientsCommand, caller: ConnectionId) -> ClientsRequest {
    let with = |action: Action| ClientsRequest { action: action.into(), ..ClientsRequest::default() };
    match command {
        ClientsCommand::List(filter) => ClientsRequest {
            ids: filter.ids.iter().map(|id| id.get()).collect(),
            kind: filter.kind.map(|kind| kind as u32),
            ..with(Action::List)
        },
        ClientsCommand::Kill(filter) => ClientsRequest {
            ids: filter.id.iter().map(|id| id.get()).collect(),
            skipped_id: (filter.caller == CallerPolicy::Skip).then_some(caller.get()),
            address: filter.address,
            local_address: filter.local_address,
            user: filter.user,
            kind: filter.kind.map(|kind| kind as u32),
            age_s_min: filter.age_s_min.unwrap_or(0),
            ..with(Action::Kill)
        },
        ClientsCommand::KillAddress(address) => {
            ClientsRequest { address: Some(address), ..with(Action::Kill) }
        }
        ClientsCommand::Unblock(id, UnblockReason::Timeout) => {
            ClientsRequest { ids: vec![id.get()], ..with(Action::UnblockWithTimeout) }
        }
        ClientsCommand::Unblock(id, UnblockReason::Error) => {
            ClientsRequest { ids: vec![id.get()], ..with(Action::UnblockWithError) }
        }
    }
}

pub fn carry_out(clients: &Clients, request: &ClientsRequest) -> ClientsResponse {
    let mut selected = if request.ids.is_empty() {
        clients.all()
    } else {
        request.ids.iter().filter_map(|id| clients.get(ConnectionId::new(*id))).collect()
    };
    selected.retain(|client| matches(client, request));
    let mut lines = String::new();
    let mut count = 0;
    for client in selected {
        match request.action() {
            Action::List => {
                lines.push_str(&client.line());
                lines.push('\n');
            }
            Action::Kill => {
                client.kill();
                count += 1;
            }
            Action::UnblockWithTimeout => count += u64::from(client.unblock(UnblockReason::Timeout)),
            Action::UnblockWithError => count += u64::from(client.unblock(UnblockReason::Error)),
        }
    }
    ClientsResponse { lines: vec![lines.into()], count }
}

/// Adds the result of another node or router.
pub fn add(total: &mut ClientsResponse, part: ClientsResponse) {
    total.lines.extend(part.lines);
    total.count += part.count;
}

fn matches(client: &Client, request: &ClientsRequest) -> bool {
    let is = |text: &Option<Bytes>, address: SocketAddr| {
        text.as_ref().is_none_or(|text| text[..] == *address.to_string().as_bytes())
    };
    request.skipped_id != Some(client.id.get())
        && is(&request.address, client.peer)
        && is(&request.local_address, client.local)
        && request.kind.is_none_or(|kind| kind == client.kind() as u32)
        && request.user.as_ref().is_none_or(|user| user == client.account().name())
        && client.age().as_secs() >= request.age_s_min
}
