//! A client that reads and changes old entries while faults are injected: ranges, late groups, claims, XDEL and exact trims.
//!
//! It has a stream of its own in each shard, and gives the entries their ids. So it knows what each reply must contain.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use anyhow::{Context, Result};
use rand::rngs::StdRng;
use rand::seq::IteratorRandom;
use rand::{RngExt, SeedableRng};
use rivermark_tests::Reply as Wire;
use rivermark_tests::resp::encode;
use rivermark_workload::replies::entries;
use rivermark_workload::{Connection, Nodes};
use tokio::time::sleep;

use crate::clients::{SimulatedNodes, connect};
use crate::cluster::ClusterSpec;
use crate::final_checks::ask;
use crate::trials::hash_tag;

const FIRST_ENTRIES: u64 = 24;
const COUNT: usize = 12;
const PAUSE_MS_MAX: u64 = 200;
const ALL: RangeInclusive<u64> = 0..=u64::MAX;

/// Deleted entries have no state.
#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Present,
    /// The entry's XADD or its deletion has an unknown outcome, and may still take effect.
    InDoubt,
}

struct Stream {
    key: String,
    entries: BTreeMap<u64, State>,
    last_id: u64,
    groups: u64,
    findings: Vec<String>,
}

pub struct OldEntries {
    nodes: u64,
    random: StdRng,
    streams: Vec<Stream>,
}

impl OldEntries {
    /// # Errors
    /// If the first node does not serve.
    pub async fn new(spec: ClusterSpec, seed: u64) -> Result<Self> {
        let mut connection = connect(1).await?;
        let mut streams = Vec::new();
        for shard in 0..spec.tags() {
            let key = hash_tag(shard, spec.tags()) + "archive";
            let mut stream =
                Stream { key, entries: BTreeMap::new(), last_id: 0, groups: 0, findings: Vec::new() };
            stream.add(&mut connection, FIRST_ENTRIES).await?;
            streams.push(stream);
        }
        Ok(Self { nodes: spec.nodes, random: StdRng::seed_from_u64(seed.rotate_left(23)), streams })
    }

    pub async fn run(&mut self, is_over: impl Fn() -> bool) {
        let mut kept = None;
        while !is_over() {
            sleep(Duration::from_millis(self.random.random_range(0..PAUSE_MS_MAX))).await;
            if kept.is_none() {
                kept = SimulatedNodes(self.nodes).connect_any(self.random.random_range(0..self.nodes)).await;
            }
            if let Some(connection) = &mut kept
                && self.step(connection).await.is_err()
            {
                kept = None;
            }
        }
    }

    /// Reads everything. Returns the findings of the whole run.
    ///
    /// # Errors
    /// If the cluster does not serve.
    pub async fn check(mut self) -> Result<Vec<String>> {
        let mut connection = connect(1).await?;
        for stream in &mut self.streams {
            let reply = ask(&mut connection, &["XRANGE", &stream.key, "-", "+"]).await?;
            stream.compare("the last XRANGE", reply.items(), ALL);
        }
        Ok(self.streams.into_iter().flat_map(|stream| stream.findings).collect())
    }

    async fn step(&mut self, connection: &mut Connection) -> Result<()> {
        let random = &mut self.random;
        let stream = self.streams.iter_mut().choose(random).context("there is no shard")?;
        // Deletions stay below an acknowledged entry, where no delayed XADD can follow them.
        let any = stream.present().choose(random);
        let early = stream.present().take(4).choose(random);
        match (random.random_range(0..10), any.zip(early)) {
            (0..=2, Some((id, _))) => stream.read_range(connection, id, random.random()).await,
            (3 | 4, Some(_)) => stream.read_as_new_group(connection).await,
            (5, Some((id, _))) => stream.delete(connection, &["XDEL"], id, id..=id).await,
            (6, Some((_, id))) => stream.delete(connection, &["XTRIM", "MINID"], id, 0..=id - 1).await,
            _ => stream.add(connection, 3).await,
        }
    }
}

impl Stream {
    fn present(&self) -> impl Iterator<Item = u64> {
        self.entries.iter().filter(|(_, state)| **state == State::Present).map(|(id, _)| *id)
    }

    /// Returns the payload of an entry. All have one length, so that many frames have one length too.
    fn payload(&self, id: u64) -> String {
        format!("{}-{id:04}", self.key)
    }

    async fn add(&mut self, connection: &mut Connection, count: u64) -> Result<()> {
        let ids = self.last_id + 1..=self.last_id + count;
        self.last_id += count;
        self.entries.extend(ids.clone().map(|id| (id, State::InDoubt)));
        let add = |id: u64| encode(&["XADD", &self.key, &id.to_string(), "payload", &self.payload(id)]);
        connection.send(&ids.clone().flat_map(add).collect::<Vec<u8>>()).await?;
        for id in ids {
            if !connection.reply().await?.is_error() {
                self.entries.insert(id, State::Present);
            }
        }
        Ok(())
    }

    /// Sends a command that takes the key as its first argument and `id` as its last, and deletes these entries.
    async fn delete(
        &mut self,
        connection: &mut Connection,
        command: &[&str],
        id: u64,
        deleted: RangeInclusive<u64>,
    ) -> Result<()> {
        for (_, state) in self.entries.range_mut(deleted.clone()) {
            *state = State::InDoubt;
        }
        ask(connection, &[&[command[0], &self.key], &command[1..], &[&id.to_string()]].concat()).await?;
        self.entries.retain(|id, _| !deleted.contains(id));
        Ok(())
    }

    async fn read_range(&mut self, connection: &mut Connection, from: u64, is_forward: bool) -> Result<()> {
        let (command, end) = if is_forward { ("XRANGE", "+") } else { ("XREVRANGE", "-") };
        let reply =
            ask(connection, &[command, &self.key, &from.to_string(), end, "COUNT", &COUNT.to_string()])
                .await?;
        let mut items = reply.items().to_vec();
        let limit = id_at_limit(reply.items());
        if is_forward {
            self.compare(command, &items, from..=limit.unwrap_or(u64::MAX));
        } else {
            items.reverse();
            self.compare(command, &items, limit.unwrap_or(0)..=from);
        }
        Ok(())
    }

    async fn read_as_new_group(&mut self, connection: &mut Connection) -> Result<()> {
        self.groups += 1;
        let key = self.key.clone();
        let group = format!("late-{}", self.groups);
        let count = COUNT.to_string();
        ask(connection, &["XGROUP", "CREATE", &key, &group, "0"]).await?;
        let read =
            ask(connection, &["XREADGROUP", "GROUP", &group, "first", "COUNT", &count, "STREAMS", &key, ">"])
                .await?;
        let delivered =
            read.items().first().and_then(|stream| stream.items().get(1)).map_or(&[][..], Wire::items);
        let covered = 0..=id_at_limit(delivered).unwrap_or(u64::MAX);
        self.compare("XREADGROUP", delivered, covered.clone());
        let claim =
            ask(connection, &["XAUTOCLAIM", &key, &group, "second", "0", "0", "COUNT", &count]).await?;
        self.compare("XAUTOCLAIM", claim.items().get(1).map_or(&[][..], Wire::items), covered);
        ask(connection, &["XGROUP", "DESTROY", &key, &group]).await.map(drop)
    }

    /// Notes a finding unless these are the entries of a range, in ascending order.
    fn compare(&mut self, command: &str, items: &[Wire], range: RangeInclusive<u64>) {
        let got: Option<Vec<(u64, String)>> = entries(&Wire::Array(items.to_vec()))
            .map(|entries| entries.into_iter().map(|entry| (entry.id.ms, entry.payload)).collect());
        let was_returned = |id: u64| got.iter().flatten().any(|(returned, _)| *returned == id);
        let in_range = self.entries.iter().filter(|(id, _)| range.contains(id));
        let expected = in_range.filter(|(id, state)| **state == State::Present || was_returned(**id));
        let expected: Vec<(u64, String)> = expected.map(|(id, _)| (*id, self.payload(*id))).collect();
        if got.as_ref() != Some(&expected) {
            self.findings.push(format!("{command} of {} returned {got:?} instead of {expected:?}", self.key));
        }
    }
}

/// The id of the last entry of a reply that has reached its COUNT.
fn id_at_limit(items: &[Wire]) -> Option<u64> {
    rivermark_workload::replies::id(items.get(COUNT - 1)?.items().first()?).map(|id| id.ms)
}
