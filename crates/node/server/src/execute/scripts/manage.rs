//! The subcommands of SCRIPT and FUNCTION.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::join_all;
use rivermark_cluster::Command;
use rivermark_cluster::scripts::{AddLibraries, Library};
use rivermark_commands::script::{Extension, FunctionInfo, Script, ScriptLimits};
use rivermark_commands::{Outcome, Query};
use rivermark_lua::Interpreter;
use rivermark_protocol::commands::parsed::ScriptCommand;
use rivermark_protocol::commands::scripts::{is_released_lock, script_of};
use rivermark_protocol::{Frame, ReplyError};
use rivermark_raft::offload;
use rivermark_shards::ScriptKill;
use rivermark_types::glob::glob_matches;
use rivermark_types::limits::{LIBRARIES_BYTES_MAX, SCRIPT_MEMORY_BYTES_DEFAULT, SCRIPT_MS_DEFAULT};

use crate::cluster::reply::{internal, invalid_script, reply_error};
use crate::node::Node;

/// Runs a subcommand.
///
/// # Errors
/// The code or the payload is refused, or the metadata shard has no leader.
pub async fn execute(node: &Node, command: ScriptCommand) -> Result<Frame, ReplyError> {
    let cluster = &node.cluster;
    match command {
        ScriptCommand::Flush => change(node, Command::FlushScripts).await,
        ScriptCommand::Kill => kill(node).await,
        ScriptCommand::FlushLibraries => add(node, Vec::new(), true, false).await,
        ScriptCommand::Load(script) => {
            if node.scripts.get(&script.hash).is_none() {
                check(node, &script).await?;
            }
            node.scripts.store(&script, true).await?;
            Ok(Frame::Bulk(script.hash))
        }
        ScriptCommand::Exists(hashes) => {
            let mut found = Vec::new();
            for hash in hashes {
                let exists = is_released_lock(&hash) || node.scripts.find(&hash).await?.is_some();
                found.push(Frame::Integer(exists.into()));
            }
            Ok(Frame::Array(found))
        }
        ScriptCommand::LoadLibrary { source, replaces } => {
            let library = library_of(node, source).await?;
            let name = Frame::text(&library.name);
            add(node, vec![library], false, replaces).await.map(|_| name)
        }
        ScriptCommand::RestoreLibraries { payload, flushes, replaces } => {
            restore(node, &payload, flushes, replaces).await
        }
        ScriptCommand::DeleteLibrary(name) => {
            let topology = cluster.current_topology().await?;
            let library =
                topology.libraries().iter().find(|it| it.name == name).ok_or(ReplyError::NoLibrary)?;
            change(node, Command::RemoveLibrary(library.name.clone())).await
        }
        ScriptCommand::ListLibraries { pattern, with_code } => {
            let topology = cluster.current_topology().await?;
            let pattern = pattern.map_or_else(|| b"*".to_vec(), |pattern| pattern.to_ascii_lowercase());
            let matching = topology
                .libraries()
                .iter()
                .filter(|it| glob_matches(&pattern, it.name.to_lowercase().as_bytes()));
            Ok(Frame::Array(matching.map(|library| describe(library, with_code)).collect()))
        }
        ScriptCommand::DumpLibraries => {
            let topology = cluster.current_topology().await?;
            let sources = topology.libraries().iter().map(|library| &library.code.source[..]);
            Ok(Frame::Bulk(rivermark_rdb::write_libraries(sources).into()))
        }
        ScriptCommand::Statistics => Ok(statistics(cluster.topology().libraries())),
    }
}

pub(super) fn limits(node: &Node) -> ScriptLimits {
    ScriptLimits {
        time_ms: node.config.script_timeout_ms.get(),
        memory_bytes: node.config.script_max_memory.get(),
    }
}

/// Returns how far the limits may grow. A limit below its default is a hard one. The packaged configuration spells out the defaults, so
/// those cannot be.
pub(super) fn extension(node: &Node, initial: ScriptLimits) -> Extension {
    let cap = |initial: u64, default, extended: u64| {
        if initial < default { initial } else { extended.max(initial) }
    };
    let config = &node.config;
    let caps = ScriptLimits {
        time_ms: cap(initial.time_ms, SCRIPT_MS_DEFAULT, config.script_extended_timeout_ms.get()),
        memory_bytes: cap(
            initial.memory_bytes,
            SCRIPT_MEMORY_BYTES_DEFAULT,
            config.script_extended_max_memory.get(),
        ),
    };
    Extension { caps, revision: node.scripts.limits_revision() }
}

/// Asks all leaders to kill their script, because any shard may run a long one.
async fn kill(node: &Node) -> Result<Frame, ReplyError> {
    let topology = node.cluster.topology();
    let asked = topology.slot_owners().map(|shard| node.shards.clients.query(shard.id, [Query::KillScript]));
    let answers = join_all(asked).await;
    let has =
        |answer: ScriptKill| answers.iter().flatten().any(|it| it[..] == [Outcome::Integer(answer as i64)]);
    if has(ScriptKill::NotEnded) {
        return Err(ReplyError::ScriptNotEnded);
    }
    if has(ScriptKill::Ended) {
        return Ok(Frame::OK);
    }
    Err(answers.into_iter().find_map(Result::err).map_or(ReplyError::NothingToKill, reply_error))
}

/// Checks that a script compiles. No other is cached.
pub(super) async fn check(node: &Node, script: &Script) -> Result<(), ReplyError> {
    interpret(node, script.clone(), Interpreter::check_script).await
}

async fn library_of(node: &Node, source: Bytes) -> Result<Library, ReplyError> {
    let code = script_of(source)?;
    let name = rivermark_lua::library_name(&code.source).map_err(invalid_script)?;
    Ok(Library { name, functions: interpret(node, code.clone(), Interpreter::functions_of).await?, code })
}

async fn interpret<T: Send + 'static>(
    node: &Node,
    code: Script,
    work: fn(&mut Interpreter, &Script, ScriptLimits) -> Result<T, String>,
) -> Result<T, ReplyError> {
    let runner = Arc::clone(&node.shards.host.scripts);
    let limits = limits(node);
    let permit = Arc::clone(&node.scripts.compiling).lock_owned().await;
    let result = offload(move || {
        let _permit = permit;
        runner.with_interpreter(|interpreter| work(interpreter, &code, limits))
    });
    result.await.map_err(internal)?.map_err(invalid_script)
}

async fn restore(node: &Node, payload: &[u8], flushes: bool, replaces: bool) -> Result<Frame, ReplyError> {
    let sources = rivermark_rdb::read_libraries(payload, LIBRARIES_BYTES_MAX)
        .map_err(|_| ReplyError::PayloadInvalid)?;
    let topology = node.cluster.current_topology().await?;
    let mut libraries = Vec::new();
    for source in sources {
        let library = library_of(node, source.into_owned().into()).await?;
        if !flushes && !replaces && topology.libraries().iter().any(|other| other.name == library.name) {
            return Err(invalid_script(format!("Library {} already exists", library.name)));
        }
        libraries.push(library);
    }
    add(node, libraries, flushes, replaces).await
}

async fn add(
    node: &Node,
    libraries: Vec<Library>,
    flushes: bool,
    replaces: bool,
) -> Result<Frame, ReplyError> {
    let added = AddLibraries { libraries, flushes, replaces };
    // What is too large by itself must not reach the log.
    added.apply_to(&[]).map_err(invalid_script)?;
    change(node, Command::AddLibraries(added)).await
}

async fn change(node: &Node, command: Command) -> Result<Frame, ReplyError> {
    node.cluster.change(command).await?.map_err(invalid_script)?;
    Ok(Frame::OK)
}

fn describe(library: &Library, with_code: bool) -> Frame {
    let of_function = |function: &FunctionInfo| {
        Frame::fields([
            ("name", Frame::Bulk(function.name.clone())),
            ("description", function.description.clone().map_or(Frame::Null, Frame::Bulk)),
            ("flags", Frame::Set(function.flags.names().map(Frame::simple).collect())),
        ])
    };
    let mut fields = vec![
        ("library_name", Frame::text(&library.name)),
        ("engine", Frame::literal("LUA")),
        ("functions", Frame::Array(library.functions.iter().map(of_function).collect())),
    ];
    if with_code {
        fields.push(("library_code", Frame::Bulk(library.code.source.clone())));
    }
    Frame::fields(fields)
}

fn statistics(libraries: &[Library]) -> Frame {
    let functions: usize = libraries.iter().map(|library| library.functions.len()).sum();
    let counts = [("libraries_count", libraries.len()), ("functions_count", functions)];
    let engine = Frame::fields(counts.map(|(name, count)| (name, Frame::Integer(count as i64))));
    Frame::fields([("running_script", Frame::Null), ("engines", Frame::fields([("LUA", engine)]))])
}
