//! EVAL, EVALSHA and FCALL: finds the code, and sends it to its shard's leader with all that the leader must know of the client.
//!
//! A script that this node knows is a write or a read like any other. Otherwise a task stores it in the cluster's cache, or fetches it.

pub(crate) mod manage;
pub(crate) mod report;

use bytes::Bytes;
use rivermark_cluster::Topology;
use rivermark_commands::command::{Caller, ScriptCall};
use rivermark_commands::script::{Script, ScriptFlags};
use rivermark_commands::{Command, Outcome, Rejection};
use rivermark_protocol::commands::parsed::{Code, ScriptRequest};
use rivermark_protocol::{Protocol, ReplyError};
use rivermark_types::StreamKey;

use super::task::PendingScript;
use crate::clients::Client;
use crate::clients::connection_state::ConnectionState;
use crate::cluster::reply::invalid_script;
use crate::cluster::shards::Shards;
use crate::node::Node;

/// How often a script without keys is sent on to the shard of its first key. That may change from run to run.
const REDIRECTS_MAX: usize = 3;

/// The code of a call, and the flags that it declares.
type Resolved = (Script, Option<ScriptFlags>);

pub fn pending(
    node: &Node,
    state: &ConnectionState,
    client: &Client,
    request: ScriptRequest,
) -> Box<PendingScript> {
    let slow_micros = node.config.slow_log_threshold().map(|threshold| threshold.as_micros() as u64);
    let caller = Caller {
        database: state.database,
        is_resp3: state.protocol == Protocol::Resp3,
        has_newer_fields: client.redis_version.has_newer_fields(),
        user: state
            .account
            .encoded_permissions()
            .map(|encoded| (state.account.name().clone(), encoded.clone())),
        traced_micros: if node.telemetry.monitors.any() { Some(0) } else { slow_micros },
    };
    Box::new(PendingScript { request, caller })
}

/// Returns the code, if this node has it.
///
/// # Errors
/// Its first line is invalid.
pub fn known(node: &Node, topology: &Topology, code: &Code) -> Result<Option<Resolved>, ReplyError> {
    match code {
        Code::Source(Script { hash, .. }) | Code::Hash(hash) => {
            node.scripts.get(hash).map(with_flags).transpose()
        }
        Code::Function(name) => {
            Ok(topology.function(name).map(|(library, it)| (library.code.clone(), Some(it.flags))))
        }
    }
}

/// Finds or caches the code, and builds the command for the shard's leader.
///
/// # Errors
/// The code is unknown or invalid, may not run as it was called, or the cluster cannot tell.
pub async fn resolve(node: &Node, pending: PendingScript) -> Result<Command, ReplyError> {
    let code = &pending.request.code;
    let resolved = match (known(node, &node.cluster.topology(), code)?, code) {
        (Some(resolved), _) => resolved,
        (None, Code::Source(script)) => {
            manage::check(node, script).await?;
            // This is a write to the metadata shard. EVAL goes on if that is unavailable, or if the cache is full.
            if let Err(error) = node.scripts.store(script, false).await {
                tracing::debug!(%error, "cannot cache a script");
            }
            with_flags(script.clone())?
        }
        (None, Code::Hash(hash)) => with_flags(node.scripts.find(hash).await?.ok_or(ReplyError::NoScript)?)?,
        (None, Code::Function(_)) => {
            let topology = node.cluster.current_topology().await.map_err(|_| ReplyError::ClusterDown)?;
            known(node, &topology, code)?.ok_or(ReplyError::NoFunction)?
        }
    };
    command(node, pending, resolved)
}

/// Builds the command for the shard's leader.
///
/// # Errors
/// As in Redis, code that declares flags and may write is refused at once by a read-only command, and by a full node.
pub fn command(
    node: &Node,
    PendingScript { request, caller }: PendingScript,
    (mut script, declared): Resolved,
) -> Result<Command, ReplyError> {
    let flags = declared.unwrap_or_default();
    if declared.is_some() && !flags.is_read_only() {
        if request.is_read_only {
            return Err(ReplyError::ScriptNotReadOnly);
        }
        if !flags.ignores_maxmemory() {
            node.check_limits()?;
        }
    }
    let limits = manage::limits(node);
    let extension = manage::extension(node, limits);
    // A script that comes with its source may never come again, and its leader would first have to ask for it.
    if !matches!(request.code, Code::Source(_)) {
        node.shards.host.scripts.sources.remember(&script);
        script = script.without_source();
    }
    let call = ScriptCall {
        script,
        function: if let Code::Function(name) = request.code { Some(name) } else { None },
        keys: request.keys,
        routing_key: None,
        initial_slots: Vec::new(),
        arguments: request.arguments,
        is_read_only: request.is_read_only || flags.is_read_only(),
        ignores_maxmemory: flags.ignores_maxmemory(),
        is_router_full: node.memory.check(&node.cluster).is_err(),
        limits,
        extension,
        seed: node.shards.next_seed(),
        caller,
    };

    Ok(Command::Script(Box::new(call)))
}

/// Runs a script, or a transaction with scripts. Those without keys go to the shard of the first key that one of them uses.
///
/// # Errors
/// The keys are on several shards, or the shard could not be reached in time.
pub async fn propose(shards: &Shards, mut command: Command) -> Result<Outcome, ReplyError> {
    let mut key = None;
    for _ in 0..=REDIRECTS_MAX {
        route(&mut command, key, &shards.topology());
        let outcome = match command.clone() {
            Command::Script(call) => shards.run_script(call).await?,
            transaction => shards.propose(transaction).await?,
        };
        match outcome {
            Outcome::Rejected(Rejection::ScriptCrossesShards { first_key: Some(first) }) => key = Some(first),
            outcome => return Ok(outcome),
        }
    }
    Err(ReplyError::CrossShard)
}

/// Addresses the scripts without keys to the shard of `key`, or else to that of the command's other keys, or else to any.
pub fn route(command: &mut Command, key: Option<StreamKey>, topology: &Topology) {
    let key = key
        .or_else(|| command.keys().next().cloned())
        .unwrap_or_else(|| StreamKey::new(Default::default(), Bytes::new()));
    let shard = topology.shard_of(key.slot()).filter(|shard| topology.slot_epoch(*shard) == 0);
    let ranges =
        shard.and_then(|shard| topology.shards().get(&shard)).map_or(&[][..], |shard| shard.slots.as_slice());
    for call in command.script_calls_mut() {
        call.routing_key = if call.keys.is_empty() { Some(key.clone()) } else { None };
        call.initial_slots = ranges.iter().map(|range| (range.first(), range.last())).collect();
    }
}

fn with_flags(script: Script) -> Result<Resolved, ReplyError> {
    let flags = rivermark_lua::script_flags(&script.source).map_err(invalid_script)?;
    Ok((script, flags))
}
