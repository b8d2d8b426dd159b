//! Decides what becomes of a request: parses it, checks the user's rights, and finds the shards.
//!
//! Nothing here waits. A request that needs shards is returned as work for the connection's next run, and a
//! request that needs the connection to itself as a [`Task`].

use std::sync::Arc;

use rivermark_cluster::Topology;
use rivermark_cluster::settings::Redirects;
use rivermark_commands::{Command, Query};
use rivermark_protocol::commands::parsed::ConnectionCommand;
use rivermark_protocol::commands::{AclCategories, CommandFlags, CommandSpec, resolve, table};
use rivermark_protocol::{Frame, Parsed, ReplyError, Request};
use rivermark_router as router;
use rivermark_router::slices::needs_slices;
use rivermark_router::{Transport, plan_move, plan_query};
use rivermark_stream::Machine;
use rivermark_types::{Slot, StreamKey, versions};

use crate::clients::Client;
use crate::clients::access::{Permit, UsersKnown, denied};
use crate::clients::connection_state::{Queue, Session};
use crate::cluster::handle::ClusterView;
use crate::cluster::reply::{Shape, redirected, unroutable};
use crate::execute::restore::in_own_form;
use crate::execute::task::{Asked, Dispatched, Next, Task};
use crate::execute::{connection, debug, pubsub, transaction};
use crate::node::Node;
use crate::telemetry::Telemetry;
use crate::telemetry::slow_log::Told;

/// Changes the session where the request says so.
pub fn dispatch(node: &Node, session: &mut Session, client: &Arc<Client>, request: Request) -> Dispatched {
    let (muted, asked_to_cache) = (session.take_muted(), std::mem::take(&mut session.asked_to_cache));
    let (topology, users) = node.access.judged_by();
    connection::follow_users(&node.access, session, client, &topology);
    let resolved = resolve(&request);
    let spec = resolved.as_ref().ok().copied();
    client.show(|shown| {
        shown.command = spec.map_or("unknown", |spec| spec.name);
        shown.commands += 1;
        shown.watched = session.watches.len();
    });
    let admitted = resolved
        .and_then(|spec| admit(node, session, client, users, spec, &request))
        .and_then(|spec| debug::allow(node.config.enable_debug_command, client, spec).map(|()| spec));
    let (planned, asked) = match admitted {
        Err(error) => {
            count_rejected(&node.telemetry, spec, &error);
            (Err(transaction::refused(session, client, spec, error)), None)
        }
        Ok(spec) if transaction::queues(session, spec) => (transaction::queue(session, spec, request), None),
        Ok(spec) => {
            show_to_monitors(&node.telemetry, session, client, spec, &request);
            let planned = plan(node, session, client, &topology, spec, &request);
            (planned, Some((spec, request)))
        }
    };
    // rueidis reads what it caches in a transaction, and ignores the reply to the CLIENT CACHING before it.
    if asked_to_cache && let Some(queue) = &mut session.transaction {
        queue.poisoned = true;
    }
    let (shape, next) = planned.unwrap_or_else(|error| (Shape::Plain, Next::Reply(Frame::Error(error))));
    let muted = connection::is_muted(muted, session, spec);
    let spec = asked.as_ref().map(|(spec, _)| *spec);
    let told = asked.filter(|_| node.telemetry.logs_slow_commands());
    let told = told.map(|(spec, request)| Told::keep(spec, request));
    let order = topology.settings().pipeline_order();
    Dispatched { asked: Asked { protocol: session.protocol, muted, spec, shape, told }, next, order }
}

/// Counts a request that may neither run nor be queued.
fn count_rejected(telemetry: &Telemetry, spec: Option<&'static CommandSpec>, error: &ReplyError) {
    let named = match error {
        ReplyError::WrongArity(name) => table::find_full(name),
        _ => spec,
    };
    if let Some(spec) = named {
        telemetry.stats.reject(spec);
    }
}

/// Commands that a transaction queued are shown when it runs, before its EXEC.
fn show_to_monitors(
    telemetry: &Telemetry,
    session: &Session,
    client: &Client,
    spec: &'static CommandSpec,
    request: &Request,
) {
    if !telemetry.monitors.any() {
        return;
    }
    let queued = session.transaction.as_ref().filter(|_| spec.name == "exec");
    let queued = queued.map(|queue| &queue.commands[..]).unwrap_or_default().iter();
    for (spec, request) in queued.map(|(spec, request)| (*spec, request)).chain([(spec, request)]) {
        // As in Redis, commands of operators are not shown.
        if !spec.flags.contains(CommandFlags::ADMIN) {
            let shown = telemetry.monitors.show(spec, request, client.peer(), session.database.get());
            telemetry.stats.slow_readers_cut_off.add(shown.cut_off);
        }
    }
}

/// Refuses what a starting node cannot answer yet, clients that must log in first, and what the user may not
/// do. Until the node knows the cluster's users, it serves no operators either, and asks no client to log in.
fn admit(
    node: &Node,
    session: &Session,
    client: &Client,
    users: UsersKnown,
    spec: &'static CommandSpec,
    request: &Request,
) -> Result<&'static CommandSpec, ReplyError> {
    let is_open = node.access.is_open_to_all(spec.name) && !session.is_let_in();
    let may_run = is_open || session.is_let_in() || spec.flags.contains(CommandFlags::NO_AUTH);
    let is_for_anytime =
        spec.flags.contains(CommandFlags::LOADING) && !spec.categories.contains(AclCategories::ADMIN);
    if is_open || !may_run || !is_for_anytime {
        users.check()?;
    }
    if !may_run {
        return Err(ReplyError::AuthenticationRequired);
    }
    if !is_open {
        let (database, context) = (session.next_database(), session.context());
        let allowed = node.access.authorise(client, &session.account, spec, request, database, context);
        allowed.map_err(|denial| denied(denial, &session.account, spec))?;
    }
    if session.is_resp2_subscriber() {
        pubsub::allow_for_resp2_subscriber(spec)?;
    }
    if spec.flags.contains(CommandFlags::DENYOOM) {
        node.memory.check(&node.cluster)?;
    }
    Ok(spec)
}

fn plan(
    node: &Node,
    session: &mut Session,
    client: &Arc<Client>,
    topology: &Topology,
    spec: &'static CommandSpec,
    request: &Request,
) -> Result<(Shape, Next), ReplyError> {
    let parsed = spec.parse(request, session.database)?;
    redirect(&node.cluster, topology, client.transport, spec, request)?;
    let permit = || Permit::new(&session.account, spec, request, session.database);
    let next = match parsed {
        Parsed::Reply(_) if session.is_resp2_subscriber() => Next::Reply(pubsub::pong(request)),
        Parsed::Reply(frame) => Next::Reply(frame),
        Parsed::Command(command) => propose(&node.cluster, in_own_form(command)?, topology),
        Parsed::Query(query) => ask(query, topology)?,
        Parsed::Read(read) if read.block.is_none() => ask(Query::XRead(read.read), topology)?,
        Parsed::Read(read) => Next::Alone(Task::Read(read, permit())),
        Parsed::ReadGroup(read)
            if read.block.is_none()
                && read.read.streams.len() == 1
                && !node.shards.turns.is_awaited(&read.read) =>
        {
            propose(&node.cluster, Command::XReadGroup(read.read), topology)
        }
        Parsed::ReadGroup(read) => Next::Alone(Task::ReadGroup(read, permit())),
        Parsed::Encoding(key) => return Ok((Shape::Encoding, ask(Query::KeyType(key), topology)?)),
        Parsed::Walk(walk) => Next::Alone(Task::Walk(walk)),
        Parsed::Node(command) => Next::Alone(Task::Node(command)),
        Parsed::Connection(command) => of_connection(node, session, client, command)?,
    };
    Ok((Shape::Plain, next))
}

fn propose(cluster: &ClusterView, command: Command, topology: &Topology) -> Next {
    if let Some((lane, moved)) = plan_move(&command, topology) {
        return Next::Alone(Task::Move(lane, moved));
    }
    let may_upgrade =
        matches!(command, Command::Copy(_)) && topology.version() < versions::COPY_IDEMPOTENT_IDS;
    if may_upgrade || (needs_slices(&command) && !is_light_add(cluster, &command, topology)) {
        return Next::Alone(Task::Write(command));
    }
    let owner = |key: &StreamKey| topology.shard_of(key.slot());
    let only_shard = {
        let mut keys = command.keys();
        keys.next().and_then(owner).filter(|first| keys.all(|key| owner(key) == Some(*first)))
    };
    match only_shard {
        Some(shard) => Next::Propose(shard, command),
        None => Next::Alone(Task::Write(command)),
    }
}

/// A pipeline waits for each command in slices, which producers cannot afford. So an XADD takes that way only if this node's
/// replica shows that it has much to trim.
fn is_light_add(cluster: &ClusterView, command: &Command, topology: &Topology) -> bool {
    let Command::XAdd(add) = command else { return false };
    let replica = topology.shard_of(add.key.slot()).and_then(|shard| cluster.raft.replica(shard));
    !replica.is_some_and(|replica| replica.with_machine(|machine: &Machine| machine.is_heavy(command)))
}

fn ask(query: Query, topology: &Topology) -> Result<Next, ReplyError> {
    plan_query(query, topology).map(Next::Query).map_err(unroutable)
}

/// Runs a command about the connection itself. It takes effect before anything that was sent after it.
fn of_connection(
    node: &Node,
    session: &mut Session,
    client: &Arc<Client>,
    command: ConnectionCommand,
) -> Result<Next, ReplyError> {
    let frame = match command {
        ConnectionCommand::Multi => {
            if session.transaction.is_some() {
                return Err(ReplyError::MultiNested);
            }
            session.transaction = Some(Queue::default());
            Frame::OK
        }
        ConnectionCommand::Discard => {
            session.transaction.take().ok_or(ReplyError::DiscardWithoutMulti)?;
            session.watches.clear();
            Frame::OK
        }
        ConnectionCommand::Exec => {
            let prepared = transaction::prepare(node, session, client)?;
            return Ok(Next::Alone(Task::Exec(Box::new(prepared))));
        }
        ConnectionCommand::Watch(_) if session.transaction.is_some() => {
            return Err(ReplyError::WatchInsideMulti);
        }
        ConnectionCommand::Monitor => {
            // A second MONITOR changes nothing.
            session.monitor.get_or_insert_with(|| node.telemetry.monitors.watch(client));
            Frame::OK
        }
        ConnectionCommand::Subscribe(topic, names) => {
            pubsub::subscribe(&node.sentinel, session, client, topic, &names)?
        }
        ConnectionCommand::Unsubscribe(topic, names) => pubsub::unsubscribe(session, client, topic, names),
        ConnectionCommand::Watch(keys) => return Ok(Next::Alone(Task::Watch(keys))),
        other => connection::immediate(&node.access, &node.clients, session, client, other)?,
    };
    Ok(Next::Reply(frame))
}

/// With `cluster-redirects`, clients are sent to the leader instead of being served through this node.
fn redirect(
    cluster: &ClusterView,
    topology: &Topology,
    transport: Transport,
    spec: &CommandSpec,
    request: &Request,
) -> Result<(), ReplyError> {
    if topology.settings().redirects() == Redirects::Forward {
        return Ok(());
    }
    let slots = spec.keys_of(request)?.filter_map(|index| request.get(index)).map(Slot::of);
    router::redirect::redirect(topology, &cluster.observation(), transport, slots)
        .map_or(Ok(()), |redirect| Err(redirected(redirect)))
}
