//! The start page: the health of the cluster. Its part about nodes needs no login, like `/v1/status`.

use std::cmp::Reverse;

use futures_util::join;
use rivermark_inspect::queues::QueuesRequest;
use rivermark_inspect::status::{ClusterStatus, Finding, Health, ShardStatus, describe_left};
use rivermark_inspect::{BacklogState, Failure, GroupColumn, ListRequest, Parameters, StreamColumn, Totals};
use rivermark_output::human;
use rivermark_wire::peer::NodeStatus;

use super::{charts, lists, problems, queues, resources, tables, verdict};
use crate::backend::Backend;
use crate::context::{Action, RequestContext, Target};
use crate::html::{
    Banner, Block, Grid, Heading, Line, Page, Row, Section, Span, Tile, Tone, counted, sentence, spans,
};

const ROWS: usize = 5;
const PROBLEM_GROUPS_SHOWN: usize = 10;
/// Unless the parameter `events` asks for all.
const EVENTS_SHOWN: usize = 50;
/// With more nodes, a column for each would not fit.
const NODE_COLUMNS_MAX: usize = 6;

pub async fn page(backend: &dyn Backend, context: Result<RequestContext<'_>, Failure>) -> Page {
    let may_operate =
        context.as_ref().is_ok_and(|context| !context.is_read_only && context.user.is_unrestricted());
    let is_unlocked = context.as_ref().is_ok_and(|context| context.is_unlocked);
    let shows_all_events = context.as_ref().is_ok_and(|context| context.query.text("events").is_some());
    let mut page = Page::live("Cluster", "./");
    let reader = context.as_ref().ok().map(|context| context.user);
    let (cluster, losses) = join!(backend.cluster(reader), async { add_streams(&mut page, &context?).await });
    let now = backend.now();
    let status = &cluster.status;
    let may_operate = may_operate && status.health != Health::Down;
    page.banners.insert(0, verdict::of_cluster(&cluster, now));
    page.banners.extend(goal(status));
    let hint = |hint: &Finding| Banner::new(Tone::Plain, sentence(&hint.what)).line(sentence(&hint.advice));
    page.banners.extend(status.hints.iter().map(hint));
    match &losses {
        Ok(_) => {}
        Err(Failure::NotLoggedIn(_)) => {
            page.banners.push(Banner::new(
                Tone::Plain,
                spans![Span::link("Log in", "login"), " to see streams and groups."],
            ));
        }
        Err(other) => page
            .banners
            .push(Banner::new(Tone::Plain, spans!["Streams are hidden."]).line(sentence(other.message()))),
    }
    let events = cluster.events.iter().map(|event| (event.at, sentence(event.what.text())));
    // A button in every cell would distract from the states, so they appear only on request.
    let unlock =
        (may_operate && !is_unlocked).then(|| spans![Span::link("Move leaders or drain a node", "unlock")]);
    page.sections.push(nodes(status, may_operate && is_unlocked).aside(unlock.unwrap_or_default()));
    page.sections.extend(resources::storage(status));
    page.sections.extend(resources::values(status));
    page.sections.extend([
        shards(status, may_operate && is_unlocked),
        recent_events(events.chain(losses.unwrap_or_default()).collect(), shows_all_events, now),
    ]);
    page
}

/// The goal that the cluster is carrying out: how much is left, what blocks it, and its migrations.
fn goal(status: &ClusterStatus) -> Option<Banner> {
    let goal = status.goal.as_ref()?;
    let headline = format!("goal: {}; {}", goal.description, describe_left(goal));
    let details = goal.blockers.iter().cloned().chain(status.migrations.iter().map(ToString::to_string));
    Some(
        details.map(|text| sentence(&text)).fold(Banner::new(Tone::Plain, sentence(&headline)), Banner::line),
    )
}

/// Returns the latest losses of entries, as events.
async fn add_streams(page: &mut Page, context: &RequestContext<'_>) -> Result<Vec<(u64, Line)>, Failure> {
    let top_groups = |sort, limit| context.user.ask(ListRequest { sort, limit, ..ListRequest::default() });
    let top_streams = context.user.ask(ListRequest::<StreamColumn> { limit: ROWS, ..ListRequest::default() });
    let (list_queues, streams, groups, groups_with_losses, charts) = join!(
        context.user.ask(QueuesRequest::folded(PROBLEM_GROUPS_SHOWN + ROWS)),
        top_streams,
        top_groups(GroupColumn::State, PROBLEM_GROUPS_SHOWN),
        top_groups(GroupColumn::LastLost, ROWS),
        charts::section(context, None)
    );
    let streams = streams?;
    let mut groups = groups?;
    let list_queues = list_queues?;
    page.banners.extend(
        verdict::of_gaps(&streams.gaps, context.now)
            .or_else(|| verdict::of_backlogs(&groups.totals, &list_queues, context.now)),
    );
    page.tiles.extend(queues::tile(&list_queues));
    page.sections.extend(queues::in_trouble(&list_queues));
    let longest_queues = queues::longest(&list_queues, ROWS);
    if streams.matched == 0 && groups.matched == 0 {
        if streams.gaps.is_empty() && list_queues.rows.is_empty() {
            page.sections.push(lists::first_steps(context));
        }
        page.sections.extend(longest_queues);
        return Ok(Vec::new());
    }
    page.tiles.extend(tiles(&streams.totals, &groups.totals));
    groups.rows.retain(|row| row.state > BacklogState::Ok);
    if !groups.rows.is_empty() {
        let section = Section::new(
            "Groups that need attention",
            [Block::Grid(problems::table(context, &groups.rows, &groups.gaps))],
        );
        page.sections.push(section.aside(spans![Span::link("All groups", "groups")]));
    }
    page.sections.extend(longest_queues);
    page.sections.extend(charts?);
    let busiest = Section::new("Busiest streams", [Block::Grid(tables::streams(&streams.rows, context.now))]);
    page.sections.push(busiest.aside(spans![Span::link("All streams", "streams")]));
    let losses = groups_with_losses?.rows.into_iter().filter_map(|row| {
        let target = Target::of(&row);
        let lost = counted(row.worst_loss()?, "entry", "entries");
        Some((
            row.last_lost_at?,
            spans![
                "Group ",
                target.link(),
                format!(" of {} has lost {lost} in total.", target.stream_label())
            ],
        ))
    });
    Ok(losses.collect())
}

fn tiles(streams: &Totals, groups: &Totals) -> Vec<Tile> {
    let all_groups = counted(groups.groups.values().sum(), "group", "groups");
    vec![
        Tile::new(
            "Entries per second",
            streams.added_per_second.map(human::rate),
            spans!["added to all streams"],
        ),
        Tile::new(
            "Backlog of groups",
            groups.undelivered + groups.pending,
            spans![groups.pending, " of them pending"],
        ),
        Tile::new("Streams", streams.streams, spans!["with ", all_groups]),
        Tile::new(
            "Stored in streams",
            human::bytes(streams.bytes),
            spans!["in ", counted(streams.entries, "entry", "entries")],
        ),
    ]
}

fn nodes(cluster: &ClusterStatus, may_operate: bool) -> Section {
    let row = |node: &NodeStatus| {
        let (state, tone) = match (node.reachable, node.is_draining) {
            (false, _) => ("unreachable", Tone::Bad),
            (true, true) => ("draining", Tone::Warn),
            (true, false) => ("up", Tone::Good),
        };
        let mut cells = vec![
            spans![format!("Node {}", node.id)],
            spans![Span::Badge(state.to_owned(), tone)],
            resources::cpu(node),
            resources::memory(node),
            resources::disk(node),
            spans![node.reachable.then_some(node.clients)],
            spans![node.reachable.then_some(&*node.version)],
            spans![Span::Code(client_address(node).to_owned())],
        ];
        if may_operate {
            cells.push(spans![Action::Drain.button(Parameters::default().with("node", node.id.to_string()))]);
        }
        Row::new(node.id, cells)
    };
    let headings =
        ["Node", "State", "CPU", "Memory", "Disk", "Clients", "Version", "Address"].map(Heading::text);
    let headings = headings.into_iter().chain(may_operate.then(|| Heading::numeric("Action")));
    Section::new(
        "Nodes",
        [Block::grid_or(Grid::new(headings, cluster.nodes.iter().map(row)), "No node is known yet.")],
    )
}

fn shards(cluster: &ClusterStatus, may_operate: bool) -> Section {
    let grid = |nodes: &[NodeStatus]| {
        let row = |shard: &ShardStatus| {
            let purpose = if shard.id == 0 {
                Some("metadata")
            } else if shard.state.is_active() {
                None
            } else {
                Some(shard.state.name())
            };
            let purpose = Span::Muted(purpose.map(|word| format!(" {word}")).unwrap_or_default());
            let mut cells = vec![spans![format!("Shard {}", shard.id), purpose]];
            cells.extend(nodes.iter().map(|node| replica(shard, node.id, may_operate)));
            Row::new(shard.id, cells)
        };
        let headings = nodes.iter().map(|node| Heading::text(&format!("Node {}", node.id)));
        Block::Grid(Grid::new(
            [Heading::text("Shard")].into_iter().chain(headings),
            cluster.shards.iter().map(row),
        ))
    };
    let count = cluster.active_shards().filter(|shard| shard.id != 0).count() as u64;
    Section::new("Shards", cluster.nodes.chunks(NODE_COLUMNS_MAX).map(grid)).aside(spans![counted(
        count,
        "stream shard",
        "stream shards"
    )])
}

fn replica(shard: &ShardStatus, node: u64, may_operate: bool) -> Line {
    let Some(replica) = shard.all_replicas().find(|replica| replica.node == node) else { return spans![] };
    let (role, tone) = match (&*replica.role, replica.lag) {
        (role, _) if !shard.state.is_active() => (role.to_owned(), Tone::Plain),
        ("leader", _) => ("leader".to_owned(), Tone::Good),
        ("follower", Some(lag)) if replica.lags => (format!("lags by {}", human::count(lag)), Tone::Warn),
        ("follower" | "candidate", _) if shard.leader.is_none() => ("no leader".to_owned(), Tone::Warn),
        ("follower", _) => ("follower".to_owned(), Tone::Plain),
        ("learner", _) => ("catching up".to_owned(), Tone::Warn),
        ("unreachable", _) => ("unreachable".to_owned(), Tone::Bad),
        (other, _) => (other.to_owned(), Tone::Bad),
    };
    let mut line = spans![Span::Badge(role, tone), " "];
    let place = Parameters::default().with("shard", shard.id.to_string()).with("node", node.to_string());
    if may_operate && replica.role == "follower" {
        line.0.push(Action::Lead.button(place));
    }
    line
}

fn recent_events(mut events: Vec<(u64, Line)>, shows_all: bool, now: u64) -> Section {
    events.sort_by_key(|(at, _)| Reverse(*at));
    let all = (!shows_all && events.len() > EVENTS_SHOWN).then(|| {
        let label = format!("Show all {}", events.len());
        events.truncate(EVENTS_SHOWN);
        Span::Link(label, "./?events=all".to_owned())
    });
    let grid = |events: &[(u64, Line)]| {
        let rows = events.iter().map(|(at, what)| Row::new(at, [spans![Span::time(*at, now)], what.clone()]));
        Grid::new([Heading::text("Time"), Heading::wide("Event")], rows)
    };
    let (latest, earlier) = events.split_at(events.len().min(ROWS));
    let mut blocks = vec![Block::grid_or(grid(latest), "This node has seen no events in the last week.")];
    if !earlier.is_empty() {
        blocks.push(Block::Folded(format!("{} earlier", earlier.len()), grid(earlier)));
    }
    Section::new("Recent events", blocks).aside(Line(Vec::from_iter(all)))
}

fn client_address(node: &NodeStatus) -> &str {
    if node.resp_address.is_empty() { &node.resp_tls_address } else { &node.resp_address }
}
