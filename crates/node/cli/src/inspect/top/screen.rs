//! Fetches and formats one screen of `top`.

use std::io::{IsTerminal, stdout};
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use rivermark_dial::http::http_get;
use rivermark_inspect::queues::{QueueListing, QueueState, QueuesRequest};
use rivermark_inspect::{
    BacklogState, Column, GroupColumn, GroupRow, Listing, StreamColumn, StreamRow, Text,
};
use rivermark_output::human::{bytes, count, rate};
use serde::Serialize;

use super::cluster::{Cluster, NodeRow, node_table};
use super::commands::{self, CommandRow, Reading, command_table};
use super::cursor::Subject;
use super::view_state::{COMMAND_ORDERS, CONSUMER_ORDERS, NODE_ORDERS, QUEUE_ORDERS, Query};
use crate::client::Client;
use crate::inspect::arguments::{Selection, View};
use crate::inspect::queues::{self, queue_table};
use crate::inspect::table::{self, stream_name};
use crate::table::{ReportFormat, Table, or_unknown};

/// Rates over a shorter time would jump.
const READINGS_APART_MIN: Duration = Duration::from_millis(500);
const METRICS_TIMEOUT: Duration = Duration::from_secs(2);

/// Only the chosen view has rows. Streams and groups always have their totals.
#[derive(Serialize)]
pub(super) struct Screen {
    #[serde(skip)]
    pub(super) query: Query,
    cluster: Cluster,
    streams: Listing<StreamRow>,
    groups: Listing<GroupRow>,
    /// Unless it is the chosen view, only the first. Empty if the node is of an earlier release.
    queues: QueueListing,
    commands: Vec<CommandRow>,
    nodes: Vec<NodeRow>,
    /// Nodes whose commands are not counted, because this machine does not reach them.
    nodes_left_out: Vec<u64>,
}

pub(super) struct ScreenFetcher<'a> {
    client: &'a Client,
    selection: &'a Selection,
    last_reading: Option<(Instant, Reading)>,
}

impl<'a> ScreenFetcher<'a> {
    pub(super) fn new(client: &'a Client, selection: &'a Selection) -> Self {
        Self { client, selection, last_reading: None }
    }

    pub(super) async fn fetch(&mut self, query: &Query) -> anyhow::Result<Screen> {
        let client = self.client;
        let view = query.view;
        let limit = self.selection.limit;
        let streams = self.path::<StreamColumn>(query, View::Streams);
        let groups = self.path::<GroupColumn>(query, View::Groups);
        let (cluster, streams, mut groups): (_, _, Listing<GroupRow>) =
            tokio::try_join!(client.ask::<Cluster>("/v1/status"), client.ask(&streams), client.ask(&groups))?;
        let queues = self.queues(query).await?;
        let mut commands = Vec::new();
        let mut nodes = Vec::new();
        let mut nodes_left_out = Vec::new();
        let last_reading = self.last_reading.take();
        if view == View::Commands {
            let (then, before) = match last_reading {
                Some(last) => last,
                None => (Instant::now(), read_commands(client, &cluster).await?),
            };
            tokio::time::sleep(READINGS_APART_MIN.saturating_sub(then.elapsed())).await;
            let now = Instant::now();
            let after = read_commands(client, &cluster).await?;
            commands = query.arrange(
                commands::rows(&before, &after, now - then),
                COMMAND_ORDERS,
                |row| row.command.as_bytes(),
                limit,
            );
            nodes_left_out.extend(cluster.serving().map(|(id, _)| id).filter(|id| !after.contains_key(id)));
            self.last_reading = Some((now, after));
        } else if view == View::Nodes {
            nodes =
                query.arrange(cluster.nodes.clone(), NODE_ORDERS, |row| row.http_address.as_bytes(), limit);
        } else if query.lists_consumers() {
            for group in &mut groups.rows {
                let consumers = std::mem::take(&mut group.consumer_rows);
                group.consumer_rows =
                    query.arrange(consumers, CONSUMER_ORDERS, |row| row.consumer.as_ref(), limit);
            }
        }
        Ok(Screen { query: query.clone(), cluster, streams, groups, queues, commands, nodes, nodes_left_out })
    }

    async fn queues(&self, query: &Query) -> anyhow::Result<QueueListing> {
        let mut request = QueuesRequest {
            db: self.selection.db,
            is_folded: self.selection.format == ReportFormat::Table,
            limit: 1,
            ..QueuesRequest::default()
        };
        if query.view != View::Queues {
            return Ok(queues::fetch(self.client, &request).await.unwrap_or_default());
        }
        request.pattern.clone_from(&query.pattern);
        request.limit = QueuesRequest::LIMIT_MAX;
        let listing = queues::fetch(self.client, &request).await?;
        let rows = query.arrange(listing.rows, QUEUE_ORDERS, |row| row.key.as_ref(), self.selection.limit);
        Ok(QueueListing { rows, ..listing })
    }

    /// The request for the list of `view`. Unless that list is on the screen, only its totals are needed.
    fn path<C: Column>(&self, query: &Query, view: View) -> String {
        let mut request = self.selection.request(C::default());
        request.pattern =
            query.pattern.clone().filter(|_| matches!(query.view, View::Groups | View::Streams));
        if let Some(Subject::Stream { db, stream } | Subject::Group { db, stream, .. }) = &query.opened {
            request.db = Some(*db);
            request.stream = Some(stream.clone());
            request.pattern.take_if(|_| view == View::Streams || query.lists_consumers());
        }
        match &query.opened {
            _ if query.view != view => request.limit = 0,
            Some(Subject::Group { group, .. }) => request.group = Some(group.clone()),
            _ => {
                request.sort = C::ALL[query.column];
                request.reverse = query.reverse;
            }
        }
        request.path()
    }
}

/// The node that the user named is queried at that address, because the one it advertises may be on a private network.
/// The others get no password, which metrics do not need.
async fn read_commands(client: &Client, cluster: &Cluster) -> anyhow::Result<Reading> {
    let named = client.ask::<serde_json::Value>("/v1/node").await?["node"]["id"].as_u64();
    let readings = cluster.serving().map(async |(id, address)| {
        let metrics = if named == Some(id) {
            client.get("/metrics").await.ok()?
        } else {
            http_get(address, "/metrics", METRICS_TIMEOUT)
                .await
                .ok()
                .filter(|(status, _)| status.is_success())?
                .1
        };
        Some((id, commands::parse(&String::from_utf8_lossy(&metrics))))
    });
    Ok(join_all(readings).await.into_iter().flatten().collect())
}

impl Screen {
    pub(super) fn has_missing_shards(&self) -> bool {
        self.streams.gaps.iter().chain(&self.groups.gaps).any(|gap| gap.as_of.is_none())
    }

    /// The lines above the table.
    pub(super) fn summary(&self) -> Vec<String> {
        let streams = &self.streams.totals;
        let groups = &self.groups.totals;
        let in_trouble = BacklogState::ALL
            .into_iter()
            .filter(|state| *state != BacklogState::Ok && groups.groups_in(*state) > 0);
        let states: String = in_trouble
            .map(|state| format!(", {} {}", count(groups.groups_in(state)), state.name()))
            .collect();
        let mut lines = vec![
            self.cluster.sentence(),
            format!(
                "Streams: {}   entries: {} ({})   added/s: {}",
                count(streams.streams),
                count(streams.entries),
                bytes(streams.bytes),
                or_unknown(streams.added_per_second.map(rate))
            ),
            format!(
                "Groups: {}{states}   undelivered: {}   pending: {}   failed: {}",
                count(self.groups.matched),
                count(groups.undelivered),
                count(groups.pending),
                count(groups.failed)
            ),
        ];
        if !self.queues.rows.is_empty() {
            let totals = &self.queues.totals;
            let states: String =
                [(BacklogState::Stopped, QueueState::Stalled), (BacklogState::Behind, QueueState::Behind)]
                    .into_iter()
                    .filter(|(state, _)| totals.queues_in(*state) > 0)
                    .map(|(state, word)| format!(", {} {}", count(totals.queues_in(state)), word.name()))
                    .collect();
            lines.push(format!(
                "Queues: {}{states}   waiting: {}   in/s: {}   out/s: {}   failed: {}",
                count(totals.queues),
                count(totals.waiting_jobs),
                rate(totals.added_per_second),
                rate(totals.removed_per_second),
                count(totals.failed_jobs)
            ));
        }
        let lost = groups.lost.unwrap_or(0).max(streams.streams_lost);
        if lost > 0 || groups.dead_lettered > 0 {
            lines.push(format!("Lost: {}   dead-lettered: {}", count(lost), count(groups.dead_lettered)));
        }
        let left_out = self.nodes_left_out.iter().map(|id| {
            format!("command statistics of node {id} are missing: it is unreachable from this machine")
        });
        let notes = self
            .cluster
            .findings()
            .chain(self.groups.gaps.iter().map(table::gap))
            .chain(left_out)
            .chain(
                self.groups
                    .rows
                    .iter()
                    .filter(|row| row.mismatch.is_some())
                    .filter_map(|row| table::problems(row).pop())
                    .take(1),
            )
            .chain(self.queues.rows.iter().filter_map(|row| queues::problem(row, self.queues.now)).take(1));
        lines.extend(notes.map(|note| format!("- {note}")));
        lines
    }

    /// What the table lists, and how much of it `--limit` hides.
    pub(super) fn title(&self, shown: usize) -> String {
        let (title, all) = match (&self.query.opened, self.query.view) {
            (Some(Subject::Group { db, stream, group }), _) => {
                let unfiltered = self.groups.rows.first().filter(|_| self.query.pattern.is_none());
                let title = format!("Consumers of {group} on {}", stream_name(stream, *db));
                (title, unfiltered.map_or(0, |group| group.consumers))
            }
            (Some(Subject::Stream { db, stream }), _) => {
                (format!("Groups of {}", stream_name(stream, *db)), self.groups.matched)
            }
            (_, View::Groups) => ("Groups".to_owned(), self.groups.matched),
            (_, View::Streams) => ("Streams".to_owned(), self.streams.matched),
            (_, View::Queues) => ("Queues".to_owned(), self.queues.totals.queues),
            (_, View::Commands) => ("Commands".to_owned(), 0),
            (_, View::Nodes) => ("Nodes".to_owned(), 0),
        };
        match shown as u64 {
            shown if shown < all => format!("{title}: showing {} of {}", count(shown), count(all)),
            0 => format!("{title}: none"),
            _ => title,
        }
    }

    /// One for each row of the table.
    pub(super) fn subjects(&self) -> Vec<Subject> {
        let groups = self.groups.rows.iter();
        match self.query.view {
            View::Groups if self.query.lists_consumers() => groups
                .flat_map(|group| &group.consumer_rows)
                .map(|row| Subject::Other(row.consumer.clone()))
                .collect(),
            View::Groups => groups
                .map(|row| Subject::Group {
                    db: row.db,
                    stream: row.stream.clone(),
                    group: row.group.clone(),
                })
                .collect(),
            View::Streams => self
                .streams
                .rows
                .iter()
                .map(|row| Subject::Stream { db: row.db, stream: row.stream.clone() })
                .collect(),
            View::Queues => self.queues.rows.iter().map(|row| Subject::Other(row.key.clone())).collect(),
            View::Commands => {
                self.commands.iter().map(|row| Subject::Other(Text::of(&row.command))).collect()
            }
            View::Nodes => {
                self.nodes.iter().map(|row| Subject::Other(Text::of(row.id.to_string()))).collect()
            }
        }
    }

    pub(super) fn table(&self) -> Table {
        match self.query.view {
            View::Groups if self.query.lists_consumers() => table::consumers(&self.groups),
            // In a pipe, scripts rely on the order of the columns.
            View::Groups if stdout().is_terminal() => table::groups(&self.groups).with_first("WAIT"),
            View::Groups => table::groups(&self.groups),
            View::Streams => table::streams(&self.streams),
            View::Queues => queue_table(&self.queues),
            View::Commands => command_table(&self.commands),
            View::Nodes => node_table(&self.nodes),
        }
    }
}
