//! Closing a client's connection.

use rivermark_inspect::Failure;
use rivermark_inspect::clients::{ClientRef, ClientsRequest};
use rivermark_output::human;

use super::plan::{Confirmation, Plan, ProposedChange, Work};
use crate::context::RequestContext;
use crate::html::{Banner, Block, Grid, Heading, Row, Tone, name, spans};
use crate::views::clients;

const CONSEQUENCES: &str = "Commands that are in flight may still take effect, but the client gets no reply. Its pending \
    entries stay pending, unless the group's policy redelivers them. Most clients reconnect at once.";

pub async fn plan(context: &RequestContext<'_>) -> Result<Plan, Failure> {
    if !context.user.may("client|kill", 0, b"") {
        return Err(Failure::may_not_run("client|kill"));
    }
    let request = ClientsRequest::parse(&context.query.without(&["do", "address"]))?;
    let (Some(node), Some(id), Some(address)) = (request.node, request.id, context.query.word("address"))
    else {
        return Err(Failure::Invalid("the URL needs the parameters `node`, `id` and `address`".to_owned()));
    };
    let listing = context.user.ask(request).await?;
    if let Some(gap) = listing.gaps.into_iter().next() {
        return Err(Failure::Unavailable(gap.reason));
    }
    let Some(row) = listing.rows.iter().find(|row| row.address == address) else {
        let preview = vec![Block::Empty(spans!["This connection is already closed."])];
        return Ok(Plan { target: None, preview, offer: None });
    };
    let cells = [
        clients::identity(row),
        spans![node.to_string()],
        spans![name(&row.user)],
        clients::activity(row),
        spans![human::duration(row.idle_ms)],
    ];
    let headings = ["Node", "User", "Last command", "Idle"].map(Heading::text);
    let grid = Grid::new([Heading::wide("Client")].into_iter().chain(headings), [Row::new(id, cells)]);
    let offer = ProposedChange {
        parameters: clients::parameters(row),
        inputs: Vec::new(),
        confirmation: Confirmation::Button,
        button: "Close the connection".to_owned(),
        work: Ok(Work::CloseClient(ClientRef { node, id, address })),
    };
    Ok(Plan {
        target: None,
        preview: vec![Block::Text(spans![CONSEQUENCES]), Block::Grid(grid)],
        offer: Some(offer),
    })
}

/// Adds the equivalent command to `lines`.
pub async fn close(
    context: &RequestContext<'_>,
    client: &ClientRef,
    lines: &mut Vec<String>,
) -> Result<Banner, Failure> {
    let was_open = context.user.close_client(client.clone()).await?;
    let ClientRef { node, id, address } = client;
    lines.push(format!("# In redis-cli, connected to node {node}:\nCLIENT KILL ID {id} ADDR {address}"));
    let headline = if was_open { "Closed the connection." } else { "The connection was already closed." };
    Ok(Banner::new(Tone::Good, spans![headline]))
}
