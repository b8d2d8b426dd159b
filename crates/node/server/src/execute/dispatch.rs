//! Decides how to execute a request: parses it, checks the user's permissions, and finds its shards.
//!
//! Nothing here waits. A request that needs shards is returned as work for the connection's next run, and a request
//! that needs exclusive use of the connection is returned as a [`Task`].

use std::sync::Arc;

use rivermark_cluster::Topology;
use rivermark_cluster::settings::Redirects;
use rivermark_commands::command::{MultiKeyWrite, Step};
use rivermark_commands::{Command, Query};
use rivermark_protocol::commands::channels::{includes_events, is_for_events_only};
use rivermark_protocol::commands::parsed::{BlockingReadGroup, ConnectionCommand, NodeCommand};
use rivermark_protocol::commands::{AclCategories, CommandFlags, CommandSpec, resolve, table};
use rivermark_protocol::{Frame, Parsed, ReplyError, Request};
use rivermark_router as router;

use rivermark_router::slices::needs_slices;
use rivermark_router::{owner_of, plan_move, plan_query, sole_owner};
use rivermark_types::{Slot, StreamKey, versions};

use super::{scripts, version};
use crate::clients::Client;
use crate::clients::access::{Permit, UsersKnown, audit, denied};
use crate::clients::connection_state::{ConnectionState, Queue};
use crate::cluster::external::translate_redirect;
use crate::cluster::reply::{Shape, redirected, unroutable};
use crate::execute::queue::close_wait::Marker;
use crate::execute::task::{
    DispatchedRequest, Merged, Next, ReplyContext, Task, complete, is_restricted_copy,
};
use crate::execute::{connection, debug, pubsub, transaction};
use crate::node::Node;
use crate::telemetry::Telemetry;
use crate::telemetry::slow_log::SlowLogArgs;

/// Dispatches one request, and applies any change that it makes to the connection state.
pub fn dispatch(
    node: &Node,
    state: &mut ConnectionState,
    client: &Arc<Client>,
    request: Request,
) -> DispatchedRequest {
    let muted = state.take_muted();
    let asked_to_cache = std::mem::take(&mut state.asked_to_cache);
    let (topology, users) = node.access.auth_snapshot();
    connection::refresh_account(&node.access, state, client, &topology);
    let resolved = resolve(&request);
    let spec = resolved.as_ref().ok().copied();
    client.update_info(|info| {
        info.command = spec.map_or("unknown", |spec| spec.name);
        info.commands += 1;
        info.watched = state.watches.len();
    });
    let admitted = resolved
        .and_then(|spec| admit(node, state, client, users, spec, &request))
        .and_then(|spec| debug::allow(node.config.enable_debug_command, client, spec).map(|()| spec));
    // A command that is queued is logged with its EXEC. Clients without a login must not be able to fill the log.
    let is_logged = |spec: &&CommandSpec| {
        spec.is_audited()
            && state.may_run_commands()
            && (admitted.is_err() || !transaction::queues(state, spec))
    };
    let audit = spec.filter(is_logged).map(|spec| {
        Box::new(audit::of_command(&state.account, client.peer(), state.database, spec, &request))
    });
    let (planned, executed) = match admitted {
        Err(error) => {
            count_rejected(&node.telemetry, spec, &request, &error);
            let error = transaction::refused(state, client, spec, error);
            (Ok((Shape::Plain, refusal(state, spec, &request, error))), None)
        }
        Ok(spec) if transaction::queues(state, spec) => (transaction::queue(state, spec, request), None),
        Ok(spec) => {
            feed_monitors(&node.telemetry, state, client, spec, &request);
            let planned = plan(node, state, client, &topology, spec, &request);
            (planned, Some((spec, request)))
        }
    };
    // rueidis reads what it caches in a transaction, and ignores the reply to the CLIENT CACHING before it.
    if asked_to_cache && let Some(queue) = &mut state.transaction {
        queue.poisoned = true;
    }
    let (shape, next) = planned.unwrap_or_else(|error| (Shape::Plain, Next::Reply(Frame::Error(error))));
    // As in Redis, the confirmations of subscriptions are messages, and no replies.
    let muted = connection::is_muted(muted, state, spec)
        && !matches!(next, Next::Reply(Frame::Several(_)) | Next::Exclusive(Task::Confirm(_)));
    let spec = executed.as_ref().map(|(spec, _)| *spec);
    let slow_log_args = executed.filter(|_| node.telemetry.logs_slow_commands());
    let slow_log_args = slow_log_args.map(|(spec, request)| SlowLogArgs::keep(spec, request));

    DispatchedRequest {
        context: ReplyContext {
            protocol: state.protocol,
            muted,
            spec,
            shape,
            slow_log_args,
            audit,
            merged: Merged::No,
        },
        next,
        topology,
    }
}

fn refusal(
    state: &ConnectionState,
    spec: Option<&CommandSpec>,
    request: &Request,
    error: ReplyError,
) -> Next {
    let is_refused_add = error.code() == "OOM" && spec.is_some_and(|spec| spec.name == "xadd");
    match request.bytes(1).filter(|_| is_refused_add) {
        Some(name) => Next::RefusedAdd(StreamKey::new(state.database, name), error),
        None => Next::Reply(Frame::Error(error)),
    }
}

/// Counts a request that may neither run nor be queued.
fn count_rejected(
    telemetry: &Telemetry,
    spec: Option<&'static CommandSpec>,
    request: &Request,
    error: &ReplyError,
) {
    let named = match error {
        ReplyError::WrongArity(name) => table::find_full(name),
        _ => spec,
    };
    if let Some(spec) = named {
        telemetry.stats.reject(spec, 1);
    } else if let Some(name) = table::absent_in(request) {
        telemetry.stats.refuse_absent(name, 1);
    }
}

/// Commands that a transaction queued are shown when it runs, before its EXEC.
fn feed_monitors(
    telemetry: &Telemetry,
    state: &ConnectionState,
    client: &Client,
    spec: &'static CommandSpec,
    request: &Request,
) {
    if !telemetry.monitors.any() {
        return;
    }
    let queued = state.transaction.as_ref().filter(|_| spec.name == "exec");
    let queued = queued.map(|queue| &queue.commands[..]).unwrap_or_default().iter();
    for (spec, request) in queued.map(|(spec, request)| (*spec, request)).chain([(spec, request)]) {
        // As in Redis, admin commands are not shown.
        if !spec.flags.contains(CommandFlags::ADMIN) {
            let result = telemetry.monitors.broadcast(spec, request, client.peer(), state.database.get());
            telemetry.stats.slow_client_disconnects.add(result.disconnected);
        }
    }
}

/// Rejects requests that a starting node cannot answer yet, requests of unauthenticated clients, and requests that the
/// user has no permission for. Until the node knows the cluster's users, it serves no admin commands and no channels of
/// clients either, and asks no client to authenticate.
fn admit(
    node: &Node,
    state: &ConnectionState,
    client: &Client,
    users: UsersKnown,
    spec: &'static CommandSpec,
    request: &Request,
) -> Result<&'static CommandSpec, ReplyError> {
    let is_open = node.access.is_open_to_all(spec.name)
        && !state.may_run_commands()
        && pubsub::all_channels(spec, request, includes_events);
    let may_run = is_open || state.may_run_commands() || spec.flags.contains(CommandFlags::NO_AUTH);
    let is_allowed_while_loading = spec.flags.contains(CommandFlags::LOADING)
        && !spec.categories.contains(AclCategories::ADMIN)
        && pubsub::all_channels(spec, request, is_for_events_only);
    if is_open || !may_run || !is_allowed_while_loading {
        users.check()?;
    }
    if !may_run {
        return Err(ReplyError::AuthenticationRequired);
    }
    if !is_open {
        let database = state.next_database();
        let context = state.context();
        let allowed = node.access.authorise(client, &state.account, spec, request, database, context);
        allowed.map_err(|denial| denied(denial, &state.account, spec))?;
    }
    if state.is_resp2_subscriber() {
        pubsub::allow_for_resp2_subscriber(spec)?;
    }
    if spec.flags.contains(CommandFlags::DENYOOM)
        && let Err(full) = node.check_limits()
        && needs_memory(spec, request, state)
    {
        return Err(full);
    }
    Ok(spec)
}

/// Some requests store nothing although their command may: a SET that extends a lock, LMOVE, or BITFIELD with only GET.
fn needs_memory(spec: &CommandSpec, request: &Request, state: &ConnectionState) -> bool {
    match spec.parse(request, state.next_database()).map(Parsed::into_step) {
        Ok(Ok(Step::Command(command))) => command.needs_memory(),
        Ok(Ok(Step::Query(_))) => false,
        Ok(Err(_)) | Err(_) => true,
    }
}

fn plan(
    node: &Node,
    state: &mut ConnectionState,
    client: &Arc<Client>,
    topology: &Topology,
    spec: &'static CommandSpec,
    request: &Request,
) -> Result<(Shape, Next), ReplyError> {
    let mut parsed = spec.parse(request, state.database)?;
    redirect(node, topology, client, spec, request)?;
    complete(&mut parsed, Marker { node, state, client, version: topology.version() })?;
    note_colocation(node, &parsed, topology);
    let permit = || Permit::new(&state.account, spec, request, state.database);
    let next = match parsed {
        Parsed::Reply(_) if state.is_resp2_subscriber() => Next::Reply(pubsub::pong(request)),
        Parsed::Reply(frame) => Next::Reply(frame),
        Parsed::Command(command) if is_restricted_copy(&command, &state.account) => {
            Next::Exclusive(Task::RestrictedCopy(Box::new((command, permit()))))
        }
        Parsed::Command(command) => route_command(command, topology),
        Parsed::Query(query) => route_query(query, topology)?,
        Parsed::Read(read) if read.block.is_none() => route_query(Query::XRead(read.read), topology)?,
        Parsed::Read(read) => Next::Exclusive(Task::Read(read, permit())),
        Parsed::ReadGroup(read)
            if read.block.is_none() && !node.shards.local_waiters.has_waiter_for(&read.read) =>
        {
            match route_command(Command::XReadGroup(read.read), topology) {
                Next::Exclusive(Task::Write(Command::XReadGroup(read))) => {
                    Next::Exclusive(Task::ReadGroup(BlockingReadGroup { read, block: None }, permit()))
                }
                next => next,
            }
        }
        Parsed::ReadGroup(read) => Next::Exclusive(Task::ReadGroup(read, permit())),
        Parsed::Pop(write, block) => Next::Exclusive(Task::Pop(write, block, permit())),
        Parsed::Script(request) => {
            let pending = scripts::pending(node, state, client, *request);
            match scripts::known(node, topology, &pending.request.code)? {
                Some(code) => {
                    let mut command = scripts::command(node, *pending, code)?;
                    scripts::route(&mut command, None, topology);
                    route_command(command, topology)
                }
                None => Next::Exclusive(Task::Script(pending)),
            }
        }
        Parsed::Encoding(key) => return Ok((Shape::Encoding, route_query(Query::KeyType(key), topology)?)),
        Parsed::KeyspaceScan(command) => Next::Exclusive(Task::KeyspaceScan(command)),
        Parsed::Node(NodeCommand::Publish(message)) => Next::Publish(message),
        Parsed::Node(command) => Next::Exclusive(Task::Node(command)),
        Parsed::Connection(command) => execute_connection_command(node, state, client, command)?,
    };
    if let Next::Propose(_, command) = &next
        && let Some(key) = command.keys().next()
    {
        node.telemetry.slot_load.count(key.slot());
    }
    Ok((Shape::Plain, next))
}

/// Records a request that works only as long as two of its slots share a shard.
fn note_colocation(node: &Node, parsed: &Parsed, topology: &Topology) {
    let keys: Vec<_> = match parsed {
        Parsed::Command(Command::Lock(lock)) => lock.keys.iter().collect(),
        Parsed::Command(Command::MultiKey(write)) | Parsed::Pop(write, _)
            if !matches!(**write, MultiKeyWrite::SetStrings(_)) =>
        {
            write.keys().collect()
        }
        Parsed::Query(Query::Combine(combination, _)) => combination.keys.iter().collect(),
        _ => return,
    };
    if let Some(other) = keys.iter().find(|other| other.slot() != keys[0].slot())
        && owner_of(keys.iter().copied(), topology).is_some()
    {
        node.telemetry.colocation.record(keys[0], other);
    }
}

/// Decides whether a write can join a run.
pub fn route_command(command: Command, topology: &Topology) -> Next {
    if plan_move(&command, topology).is_some() {
        return Next::Exclusive(Task::Move(command));
    }
    let seeks_its_shard = matches!(&command, Command::Script(call) if call.keys.is_empty() && topology.slot_owners().count() > 1);
    if version::needed_by(&command, topology.version()) > versions::FIRST
        || needs_slices(&command)
        || seeks_its_shard
    {
        return Next::Exclusive(Task::Write(command));
    }
    match sole_owner(&command, topology) {
        Some(shard) => Next::Propose(shard, command),
        None => Next::Exclusive(Task::Write(command)),
    }
}

fn route_query(query: Query, topology: &Topology) -> Result<Next, ReplyError> {
    if query.version() > topology.version() {
        return Err(ReplyError::UpgradeIncomplete("run `rivermark cluster finish-upgrade`".into()));
    }
    let whole = (query.keys().take(2).count() != 1).then(|| Box::new(query.clone()));
    Ok(Next::Query(plan_query(query, topology).map_err(unroutable)?, whole))
}

/// Runs a command about the connection itself. It takes effect before anything that was sent after it.
fn execute_connection_command(
    node: &Node,
    state: &mut ConnectionState,
    client: &Arc<Client>,
    command: ConnectionCommand,
) -> Result<Next, ReplyError> {
    let frame = match command {
        ConnectionCommand::Multi => {
            if state.transaction.is_some() {
                return Err(ReplyError::MultiNested);
            }
            state.transaction = Some(Queue::default());
            Frame::OK
        }
        ConnectionCommand::Discard => {
            state.transaction.take().ok_or(ReplyError::DiscardWithoutMulti)?;
            state.watches.clear();
            Frame::OK
        }
        ConnectionCommand::Exec => {
            let prepared = transaction::prepare(node, state, client)?;
            return Ok(Next::Exclusive(Task::Exec(Box::new(prepared))));
        }
        ConnectionCommand::Watch(_) if state.transaction.is_some() => {
            return Err(ReplyError::WatchInsideMulti);
        }
        ConnectionCommand::Monitor => {
            // A second MONITOR changes nothing.
            state.monitor.get_or_insert_with(|| node.telemetry.monitors.watch(client));
            Frame::OK
        }
        ConnectionCommand::Subscribe(topic, names) => {
            return pubsub::subscribe(node, state, client, topic, &names);
        }
        ConnectionCommand::Unsubscribe(topic, names) => {
            Frame::Several(pubsub::unsubscribe(node, state, client, topic, names).concat())
        }
        ConnectionCommand::Watch(keys) => return Ok(Next::Exclusive(Task::Watch(keys))),
        other => connection::execute_immediately(&node.access, &node.clients, state, client, other)?,
    };
    Ok(Next::Reply(frame))
}

/// With `cluster-redirects`, clients are sent to the leader instead of being served through this node.
fn redirect(
    node: &Node,
    topology: &Topology,
    client: &Client,
    spec: &CommandSpec,
    request: &Request,
) -> Result<(), ReplyError> {
    if topology.settings().redirects() == Redirects::Forward {
        return Ok(());
    }
    let slots = spec.keys_of(request)?.filter_map(|index| request.get(index)).map(Slot::of);
    let view = node.config.address_view_at(client.local().port());
    router::redirect::redirect(topology, &node.cluster.observation(), client.transport, slots)
        .map_or(Ok(()), |redirect| Err(redirected(translate_redirect(view, redirect))))
}
