//! What LMOVE and BLMOVE have moved, to find the elements that the program does not know it has.

use std::collections::BTreeMap;

use rivermark_commands::Command;
use rivermark_commands::command::MultiKeyWrite;
use rivermark_commands::value::ValueType;
use rivermark_protocol::Parsed;
use rivermark_resp::Reply as Wire;
use rivermark_types::StreamKey;

use super::Exchange;
use super::values::Cell;

/// By source and destination.
#[derive(Default)]
pub struct Moves(pub BTreeMap<(StreamKey, StreamKey), Route>);

/// The moves from one list to another.
#[derive(Default)]
pub struct Route {
    pub count: usize,
    /// The elements whose latest move had a reply that the program did not get, and when that was.
    pub lost: BTreeMap<Cell, u64>,
    /// When each move ended that had no reply at all, so that its element is unknown.
    pub unanswered_ns: Vec<u64>,
}

impl Moves {
    /// The reply is no error. It is `None` if the outcome is unknown.
    pub fn record(&mut self, exchange: Exchange, parsed: &Parsed, reply: Option<&Wire>) {
        let (Parsed::Command(Command::MultiKey(write)) | Parsed::Pop(write, _)) = parsed else { return };
        let MultiKeyWrite::MoveItem { from, to, .. } = &**write else { return };
        if from == to || reply.is_some_and(Wire::is_null) {
            return;
        }
        let route = self.0.entry((from.detached(), to.detached())).or_default();
        route.count += 1;
        let Some(Wire::Bulk(element)) = reply else { return route.unanswered_ns.push(exchange.ended_ns) };
        let cell = Cell::of(ValueType::List, element);
        if exchange.was_received {
            route.lost.remove(&cell);
        } else {
            route.lost.insert(cell, exchange.ended_ns);
        }
    }

    /// The routes to a worker's list on which a reply is missing. A less used route back is the program's recovery, and what
    /// arrives on it merely waits in the queue.
    pub fn in_doubt(&self) -> impl Iterator<Item = (&StreamKey, &Route)> {
        self.0.iter().filter_map(|((from, to), route)| {
            let back = self.0.get(&(to.clone(), from.clone())).map_or(0, |back| back.count);
            let lacks_reply = !route.lost.is_empty() || !route.unanswered_ns.is_empty();
            (lacks_reply && route.count > back).then_some((to, route))
        })
    }
}
