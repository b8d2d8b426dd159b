//! Which streams a connection uses: any of them, or only those that its own node leads.

use anyhow::{Context, Result};

use crate::arguments::{BenchArguments, Target};
use crate::connection::Connection;
use crate::reply::{number, strings};

/// The streams for connections to each of a target's addresses.
pub struct Placement {
    streams: Vec<Vec<String>>,
    /// This many connections in a row begin with the same stream.
    connections_per_stream: usize,
}

impl Placement {
    /// Every stream on every node or, with `--cluster`, each stream on the node that leads it according to
    /// CLUSTER NODES.
    ///
    /// # Errors
    /// If the target cannot be reached or is not a cluster.
    pub async fn of(target: &Target, arguments: &BenchArguments) -> Result<Self> {
        let all: Vec<String> = (0..arguments.streams()).map(|number| arguments.key(number)).collect();
        if !arguments.cluster || target.addresses.len() == 1 {
            return Ok(Self { streams: vec![all; target.addresses.len()], connections_per_stream: 1 });
        }
        let mut connection = Connection::open(target.address(0)).await?;
        let reply = connection.call(&["CLUSTER", "NODES"]).await?;
        let nodes =
            std::str::from_utf8(strings(&reply).first().context("CLUSTER NODES did not return text")?)?;
        let mut led = vec![Vec::new(); target.addresses.len()];
        for key in &all {
            let slot = connection.call(&["CLUSTER", "KEYSLOT", key]).await?;
            let slot = number(&slot).context("CLUSTER KEYSLOT did not return a number")?;
            let leader = leader_of(nodes, slot).with_context(|| format!("no node leads slot {slot}"))?;
            let at = target.addresses.iter().position(|address| address == leader);
            led[at.with_context(|| format!("{leader} is not among the target's addresses"))?]
                .push(key.clone());
        }
        // A node that leads none of the streams gets all of them, and forwards.
        for streams in led.iter_mut().filter(|streams| streams.is_empty()) {
            streams.clone_from(&all);
        }
        Ok(Self { connections_per_stream: led.len(), streams: led })
    }

    /// A connection's streams by number, from 0. Numbers past the last stream wrap around. Connections to the
    /// same node begin with different streams.
    pub fn key(&self, connection: usize, number: usize) -> &str {
        let streams = &self.streams[connection % self.streams.len()];
        &streams[(connection / self.connections_per_stream + number) % streams.len()]
    }
}

/// The host:port of the node whose line contains the slot.
fn leader_of(nodes: &str, slot: u64) -> Option<&str> {
    let holds = |range: &str| {
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        matches!((first.parse(), last.parse()), (Ok(first), Ok(last)) if (first..=last).contains(&slot))
    };
    let line = nodes.lines().find(|line| line.split(' ').skip(8).any(holds))?;
    line.split(' ').nth(1)?.split('@').next()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_to_a_node_use_all_of_its_streams() {
        let streams: Vec<Vec<String>> = vec![vec!["a".into(), "b".into(), "c".into()], vec!["d".into()]];
        let placement = Placement { streams, connections_per_stream: 2 };
        let first: Vec<&str> = (0..6).map(|connection| placement.key(connection, 0)).collect();
        assert_eq!(first, ["a", "d", "b", "d", "c", "d"]);
        assert_eq!((placement.key(2, 1), placement.key(2, 2)), ("c", "a"));
    }

    #[test]
    fn the_leader_is_in_the_line_that_names_the_slot() {
        // Only a node's slots matter, not its other fields.
        let nodes = "a 127.0.0.1:1@11 myself - 0 0 7 connected 0-99 300\n\
                     b 127.0.0.1:2@12 fail a 0 0 7 connected\n\
                     c 127.0.0.1:3@13 noflags - 0 0 7 connected 100-299\n";
        for (slot, expected) in [
            (0, Some("127.0.0.1:1")),
            (300, Some("127.0.0.1:1")),
            (100, Some("127.0.0.1:3")),
            (299, Some("127.0.0.1:3")),
            (301, None),
        ] {
            assert_eq!(leader_of(nodes, slot), expected, "{slot}");
        }
    }
}
