//! Decides how to execute a connection's request: takes it through `rivermark_request`, and finds its shards.
//!
//! Nothing here waits. A request that needs shards is returned as work for the connection's next run, and a request
//! that needs exclusive use of the connection is returned as a [`Task`].

use std::sync::Arc;

use rivermark_cluster::Topology;
use rivermark_cluster::settings::Redirects;
use rivermark_commands::command::{CommandSpread, MultiKeyWrite, Step};
use rivermark_commands::script::Script;
use rivermark_commands::{Command, Query};
use rivermark_config::RedisMode;
use rivermark_protocol::commands::channels::{includes_events, is_for_events_only};
use rivermark_protocol::commands::parsed::{BlockingReadGroup, Code, ConnectionCommand, NodeCommand};
use rivermark_protocol::commands::{AclCategories, CommandFlags, CommandSpec, resolve, table};
use rivermark_protocol::{Frame, Parsed, ReplyError, Request};
use rivermark_request::{Authorised, Caller, Prepared};
use rivermark_router as router;
use rivermark_router::redirect::Redirect;
use rivermark_router::slices::needs_slices;
use rivermark_router::{owner_of, plan_move, plan_query, sole_owner};
use rivermark_types::{DatabaseIndex, Slot, StreamKey};

use super::{refused_adds, scripts};
use crate::clients::Client;
use crate::clients::access::{Permit, UsersKnown, audit, denied};
use crate::clients::connection_state::{ConnectionState, Queue};
use crate::cluster::external::translate_redirect;
use crate::cluster::reply::{Shape, redirected, unroutable};
use crate::execute::exclusive::is_large_value;
use crate::execute::queue::close_wait::Marker;
use crate::execute::task::{DispatchedRequest, Merged, Next, ReplyContext, Task, add_connection};
use crate::execute::{connection, debug, pubsub, transaction};
use crate::node::Node;
use crate::telemetry::Telemetry;
use crate::telemetry::refusals::Cause;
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
    let (topology, users) = node.access.topology_and_users();
    connection::refresh_account(&node.access, state, client, &topology);
    let resolved = resolve(&request);
    let spec = resolved.as_ref().ok().copied();
    client.update_info(|info| {
        info.command = spec.map_or("unknown", |spec| spec.name);
        info.commands += 1;
        info.watched = state.watches.len();
    });
    let admitted = resolved
        .and_then(|spec| count_for_user(state, spec, &request).map(|()| spec))
        .and_then(|spec| Ok((spec, admit(node, state, client, users, topology.version(), spec, &request)?)));
    // A command that is queued is logged with its EXEC. Clients without a login must not be able to fill the log.
    let mut audit = None;
    if let Some(spec) = spec
        && spec.is_audited(&request)
        && state.may_run_commands()
        && (admitted.is_err() || !transaction::queues(state, spec))
    {
        audit =
            Some(Box::new(audit::of_command(&state.account, client.peer(), state.database, spec, &request)));
    }
    let mut script = None;
    let (planned, executed) = match admitted {
        Err(error) => {
            count_rejected(&node.telemetry, state.account.name(), spec, &request, &error);
            let error = transaction::refused(state, client, spec, error);
            (Ok((Shape::Plain, refused_adds::refusal(state.database, spec, &request, error))), None)
        }
        Ok((spec, _)) if transaction::queues(state, spec) => (transaction::queue(state, spec, request), None),
        Ok((spec, authorised)) => {
            feed_monitors(&node.telemetry, state, client, spec, &request);
            let prepared = authorised.prepare(|| node.shards.next_seed());
            if let Ok(Prepared { parsed: Parsed::Script(call), .. }) = &prepared
                && let Code::Source(Script { hash, .. }) | Code::Hash(hash) = &call.code
            {
                script = Some(hash.clone());
            }
            let planned =
                prepared.and_then(|prepared| plan(node, state, client, &topology, spec, &request, prepared));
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
    let slow_log_args = match executed {
        Some((spec, request)) if node.telemetry.logs_slow_commands() => {
            let arguments = SlowLogArgs::keep(spec, request);
            Some(match script {
                Some(hash) => SlowLogArgs::WithScript(Box::new((arguments, hash))),
                None => arguments,
            })
        }
        _ => None,
    };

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

/// A connection counts as one of `default` only from its first command on, because it may be about to log in as another user.
fn count_for_user(
    state: &mut ConnectionState,
    spec: &CommandSpec,
    request: &Request,
) -> Result<(), ReplyError> {
    if state.share.is_none() && state.may_run_commands() && !spec.flags.contains(CommandFlags::NO_AUTH) {
        state.take_share(&Arc::clone(&state.account))?;
    }
    if let Some(share) = &mut state.share {
        share.count(spec, request);
    }
    Ok(())
}

/// Counts a request that may neither run nor be queued.
fn count_rejected(
    telemetry: &Telemetry,
    user: &[u8],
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
        telemetry.refusals.record_missing_command(user, name, 1);
    }
}

/// Shows a command to the clients that run MONITOR. Commands that a transaction queued are shown when it runs, before its EXEC.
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
    let queued = match &state.transaction {
        Some(queue) if spec.name == "exec" => &queue.commands[..],
        _ => &[],
    };
    for (spec, request) in queued.iter().map(|(spec, request)| (*spec, request)).chain([(spec, request)]) {
        // As in Redis, admin commands are not shown.
        if !spec.flags.contains(CommandFlags::ADMIN) {
            let result = telemetry.monitors.broadcast(spec, request, client.peer(), state.database.get());
            telemetry.refusals.count(Cause::OutputLimit, result.disconnected);
        }
    }
}

/// Rejects requests that a starting node cannot answer yet, requests of unauthenticated clients, and requests that the
/// user has no permission for. Until the node knows the cluster's users, it serves no admin commands and no channels of
/// clients either, and asks no client to authenticate.
fn admit<'a>(
    node: &Node,
    state: &'a ConnectionState,
    client: &Client,
    users: UsersKnown,
    cluster_version: u32,
    spec: &'static CommandSpec,
    request: &'a Request,
) -> Result<Authorised<'a>, ReplyError> {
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
    let permissions = if is_open { None } else { Some(state.account.permissions()) };
    let caller = Caller { permissions, database: state.next_database(), cluster_version };
    let authorised = caller.authorise(spec, request).map_err(|denial| {
        node.access.record_denial(client, &state.account, spec, request, denial, state.context());
        denied(denial, &state.account, spec)
    })?;
    if state.is_resp2_subscriber() {
        pubsub::allow_for_resp2_subscriber(spec)?;
    }
    if spec.flags.contains(CommandFlags::DENYOOM)
        && let Err(full) = node.check_limits()
        && needs_memory(authorised)
    {
        return Err(full);
    }
    if node.config.redis_mode == RedisMode::Standalone && spec.name.starts_with("cluster|") {
        return Err(ReplyError::ClusterDisabled);
    }
    debug::allow(node.config.enable_debug_command, client, spec)?;
    Ok(authorised)
}

/// Whether a request is refused while memory is short. Some requests store nothing although their command may: a SET that extends a
/// lock, LMOVE, or BITFIELD with only GET.
fn needs_memory(authorised: Authorised<'_>) -> bool {
    let Ok(prepared) = authorised.prepare(|| 0) else { return true };
    match prepared.parsed.into_step() {
        Ok(Step::Command(command)) => command.needs_memory(),
        Ok(Step::Query(_)) => false,
        Err(_) => true,
    }
}

fn plan(
    node: &Node,
    state: &mut ConnectionState,
    client: &Arc<Client>,
    topology: &Topology,
    spec: &'static CommandSpec,
    request: &Request,
    Prepared { mut parsed, is_restricted_copy }: Prepared,
) -> Result<(Shape, Next), ReplyError> {
    redirect(node, topology, client, state.database, spec, request)?;
    add_connection(&mut parsed, Marker { node, state, client });
    note_keys(node, state.account.name(), spec, &parsed, topology);
    let permit = || Permit::new(&state.account, spec, request, state.database);
    let next = match super::client::apply_scope(parsed, node.config.client_list_scope) {
        Parsed::Reply(_) if state.is_resp2_subscriber() => Next::Reply(pubsub::pong(request)),
        Parsed::Reply(frame) => Next::Reply(frame),
        Parsed::Command(command) if is_restricted_copy => {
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
                Next::Exclusive(Task::GroupRead(read)) => {
                    Next::Exclusive(Task::ReadGroup(BlockingReadGroup { read, block: None }, permit()))
                }
                next => next,
            }
        }
        Parsed::ReadGroup(read) => Next::Exclusive(Task::ReadGroup(read, permit())),
        Parsed::Pop(write, block) => {
            Next::Exclusive(Task::Pop(write, block, permit(), node.lifetime.pops.begin()))
        }
        Parsed::Script(request) => {
            let pending = scripts::pending(node, state, client, *request);
            match scripts::known(node, topology, &pending.request.code)? {
                Some(code) => {
                    let mut command = scripts::command(node, *pending, code)?;
                    scripts::route(&mut command, None, topology);
                    match route_command(command, topology) {
                        Next::Propose(_, Command::Script(call)) if node.shards.is_read(&call) => {
                            route_query(Query::Script(call), topology)?
                        }
                        next => next,
                    }
                }
                None => Next::Exclusive(Task::FindScript(pending)),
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

/// Records a request that needs its keys on one shard: it is about to get CROSSSLOT, or works only as long as two slots share a shard.
fn note_keys(node: &Node, user: &[u8], spec: &'static CommandSpec, parsed: &Parsed, topology: &Topology) {
    let keys: Vec<_> = match parsed {
        // Its report tells which of the keys it has used.
        Parsed::Script(script) => {
            return node.telemetry.refusals.check_keys(user, spec.name, &script.keys, topology);
        }
        Parsed::Command(Command::Lock(lock)) => lock.keys.iter().collect(),
        Parsed::Command(Command::MultiKey(write)) | Parsed::Pop(write, _)
            if !matches!(**write, MultiKeyWrite::SetStrings(_)) =>
        {
            write.keys().collect()
        }
        Parsed::Query(Query::CountDistinct(keys)) => keys.iter().collect(),
        Parsed::Query(Query::Combine(combination, _)) => combination.keys.iter().collect(),
        _ => return,
    };
    let Some(other) = keys.iter().find(|other| other.slot() != keys[0].slot()) else { return };
    if owner_of(keys.iter().copied(), topology).is_some() {
        node.telemetry.colocation.record(keys[0], other);
    } else {
        node.telemetry.refusals.check_keys(user, spec.name, keys, topology);
    }
}

/// Decides whether a write can join a run.
pub fn route_command(command: Command, topology: &Topology) -> Next {
    if plan_move(&command, topology).is_some() {
        return Next::Exclusive(Task::Move(command));
    }
    let seeks_its_shard = matches!(&command, Command::Script(call) if call.keys.is_empty() && topology.slot_owners().count() > 1);
    if !seeks_its_shard
        && !needs_slices(&command)
        && !needs_own_commit(&command)
        && let Some(shard) = sole_owner(&command, topology)
    {
        return Next::Propose(shard, command);
    }
    Next::Exclusive(task_for(command))
}

/// Whether a write, or a transaction with it, must not share a commit with the rest of its pipeline.
///
/// - A policy decides how the later commands are refused, and XIMPORT WRITE holds for exactly the transaction that it begins.
/// - A leader refuses a whole part with XDELDAMAGED until it has located the damage.
/// - Before the RESTORE of a large value, its leader must be asked to decode it.
#[inline]
pub fn needs_own_commit(command: &Command) -> bool {
    match command {
        Command::Queue(_) | Command::XDelDamaged(_) => true,
        Command::Restore(restore) => is_large_value(restore),
        Command::Transaction(transaction) => transaction.commands().any(needs_own_commit),
        _ => false,
    }
}

/// The task for a write that takes several log entries, or whose shard is not known yet.
fn task_for(command: Command) -> Task {
    match command {
        Command::Transaction(transaction) => Task::SplitTransaction(transaction),
        Command::XReadGroup(read) => Task::GroupRead(read),
        Command::Script(_) => Task::RouteScript(command),
        _ if matches!(command.spread(), CommandSpread::Strings(_)) => Task::SetStrings(command),
        _ => Task::Write(command),
    }
}

fn route_query(query: Query, topology: &Topology) -> Result<Next, ReplyError> {
    let whole = if query.keys().take(2).count() == 1 { None } else { Some(Box::new(query.clone())) };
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

/// Returns the redirection for a request, if it gets one. With `cluster-redirects`, clients are sent to the leader instead of being
/// served through this node.
fn redirect(
    node: &Node,
    topology: &Topology,
    client: &Client,
    database: DatabaseIndex,
    spec: &'static CommandSpec,
    request: &Request,
) -> Result<(), ReplyError> {
    if topology.settings().redirects() == Redirects::Forward
        || node.config.redis_mode == RedisMode::Standalone
    {
        return Ok(());
    }
    let names = || spec.keys_of(request).map(|indexes| indexes.filter_map(|index| request.get(index)));
    let slots = names()?.map(Slot::of);
    let observation = node.cluster.observation();
    let Some(redirect) = router::redirect::redirect(topology, &observation, client.transport, slots) else {
        return Ok(());
    };
    if matches!(redirect, Redirect::CrossSlot)
        && let Some(first) = names()?.next()
    {
        let other = names()?.find(|name| Slot::of(name) != Slot::of(first));
        let key = |name| StreamKey::new(database, bytes::Bytes::copy_from_slice(name));
        let keys = other.map(|other| [first, other].map(key));
        node.telemetry.refusals.record_crossslot(
            client.account().name(),
            spec.name,
            keys.as_ref().map(<[_; 2]>::each_ref),
        );
    }
    Err(redirected(translate_redirect(node.config.address_view_at(client.local().port()), redirect)))
}
