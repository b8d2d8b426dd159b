//! The seeds that have values, locks and pub/sub, and what their backups and restores must keep.

use std::collections::BTreeSet;
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use bytes::Bytes;
use rivermark_backup::InMemoryBackup;
use rivermark_checkers::values::{Contents, HYPERLOGLOG, Reply, Summary};
use rivermark_commands::outcome::KeyType;
use rivermark_commands::query::{
    DeadlineForm, Direction, HashRead, ListRead, SetRead, SortedSetRead, TimeToLive, ValueQuery, ValueRead,
};
use rivermark_commands::value::{IndexRange, Selection, ValueOutcome, ValueType};
use rivermark_commands::{NoBlobs, Outcome, Query};
use rivermark_stream::Machine;
use rivermark_types::versions::{SCRIPTS, VALUES};
use rivermark_workload::Recorder;
use tokio::time::sleep;

use crate::backup::RESTORED_PREFIX;
use crate::clients::{SimulatedNodes, connect};
use crate::cluster::{self, ClusterSpec};
use crate::features::Feature;
use crate::queues::backup::key;
use crate::restore::{BackupFile, Restorer};
use crate::trials::hash_tag;
use crate::upgrade::has_reached;
use crate::workload::values::ValueClients;

const UPGRADE_POLL_INTERVAL: Duration = Duration::from_millis(300);

/// Makes the clients of values. `None` if the seed has no values.
pub fn clients(recorder: &Arc<Recorder>, spec: ClusterSpec, seed: u64) -> Option<Rc<ValueClients>> {
    spec.has(Feature::Values).then(|| {
        let tags = (0..spec.tags()).map(|number| hash_tag(number, spec.tags())).collect();
        let nodes = Rc::new(SimulatedNodes(spec.nodes));
        Rc::new(ValueClients::new(
            Arc::clone(recorder),
            nodes,
            tags,
            spec.has(Feature::Scripts),
            spec.version,
            seed.rotate_left(59),
        ))
    })
}

/// Waits for an upgrade first, which a write or a PUBLISH would otherwise complete. Returns a reply that no fault explains.
pub async fn run(
    clients: &ValueClients,
    machines: &[Arc<cluster::Machine>],
    is_over: &dyn Fn() -> bool,
) -> Option<String> {
    let version = if machines[0].spec.has(Feature::Scripts) { SCRIPTS } else { VALUES };
    while machines[0].spec.version < version && !has_reached(machines, version) && !is_over() {
        sleep(UPGRADE_POLL_INTERVAL).await;
    }
    clients.run(is_over).await.err().map(|error| format!("values: {error:#}"))
}

/// Records the final state for the oracle. Returns a finding if a message does not reach every node.
///
/// # Errors
/// If the cluster does not serve.
pub async fn settle(clients: &ValueClients, recorder: &Recorder) -> Result<Option<String>> {
    let began_ns = recorder.now_ns();
    let connection = &mut connect(1).await?;
    let contents = clients.read(connection, "").await.context("cannot read the values")?;
    clients.add_view("the final state", &(began_ns..recorder.now_ns()), &contents);
    clients.read_commits(connection).await?;
    Ok(clients
        .check_delivery()
        .await
        .err()
        .map(|error| format!("pub/sub in the repaired cluster: {error:#}")))
}

/// Records for the oracle what a backup that was taken during `span_ns` holds.
pub fn view_backup(clients: &ValueClients, span_ns: &Range<u64>, saved: &Machine) -> Result<()> {
    clients.add_view("the backup", span_ns, &contents(clients, saved)?);
    Ok(())
}

/// Restores the values of a backup under a prefix. Returns a finding if they differ from it.
///
/// # Errors
/// If the repaired cluster does not take them.
pub async fn restore(
    clients: &ValueClients,
    backup: &InMemoryBackup,
    restorer: Restorer,
) -> Result<Option<String>> {
    let saved = contents(clients, &backup.contents()?)?;
    let keys: Vec<&str> = saved.keys().map(String::as_str).collect();
    // Without a pattern, the command would restore all keys.
    if !keys.is_empty() {
        let file = BackupFile::of(backup)?;
        restorer.run_on(&file, &keys, &["--into", RESTORED_PREFIX]).await.context("cannot restore values")?;
    }
    let restored = clients.read(&mut connect(1).await?, RESTORED_PREFIX).await?;
    let differing = clients.keys().into_iter().find(|name| saved.get(name) != restored.get(name));
    Ok(differing.map(|name| {
        format!("{name} is {:?} in the backup, and {:?} once restored", saved.get(&name), restored.get(&name))
    }))
}

fn contents(clients: &ValueClients, saved: &Machine) -> Result<Contents> {
    let ask = |query| saved.try_query(saved.last_stamp(), &query, &NoBlobs);
    let mut contents = Contents::new();
    for name in clients.keys() {
        let (key_type, query) = match ask(Query::KeyType(key(&name)))? {
            Outcome::KeyType(KeyType::None) => continue,
            Outcome::KeyType(found @ KeyType::Stream) => (found, Query::XLen(key(&name))),
            Outcome::KeyType(found @ KeyType::Value(of)) => {
                (found, Query::Value(Box::new(ValueQuery { key: key(&name), read: read_all(of) })))
            }
            other => bail!("the type of {name} in a backup is {other:?}"),
        };
        let ttl = ask(Query::TimeToLive(TimeToLive { key: key(&name), form: DeadlineForm::MillisLeft }))?;
        let type_name = key_type.name().to_owned();
        let all = reply(ask(query)?)?;
        let mut expiring_fields = BTreeSet::new();
        if let (KeyType::Value(ValueType::Hash), Reply::Array(items)) = (key_type, &all) {
            for item in items.iter().step_by(2) {
                let Reply::Text(field) = item else { continue };
                let read = ValueRead::Hash(HashRead::TimeToLive(true, false, vec![field.clone().into()]));
                let times = ask(Query::Value(Box::new(ValueQuery { key: key(&name), read })))?;
                if times != Outcome::Value(ValueOutcome::Mixed(vec![ValueOutcome::Integer(-1)])) {
                    expiring_fields.insert(field.clone());
                }
            }
        }
        contents
            .insert(name, Summary { type_name, expires: ttl != Outcome::Integer(-1), expiring_fields, all });
    }
    Ok(contents)
}

fn read_all(value_type: ValueType) -> ValueRead {
    let selection = Selection::ByRank(IndexRange::ALL);
    let direction = Direction::Forward;
    match value_type {
        ValueType::String => ValueRead::String,
        ValueType::Hash => ValueRead::Hash(HashRead::GetAll),
        ValueType::Set => ValueRead::Set(SetRead::Members),
        ValueType::SortedSet => ValueRead::SortedSet(SortedSetRead::Range(selection, direction, true)),
        ValueType::List => ValueRead::List(ListRead::Range(IndexRange::ALL)),
    }
}

fn reply(outcome: Outcome) -> Result<Reply> {
    let text = |bytes: Bytes| Reply::Text(String::from_utf8_lossy(&bytes).into_owned());
    let items: Vec<Bytes> = match outcome {
        Outcome::Integer(length) => return Ok(Reply::Integer(length)),
        Outcome::Bytes(bytes) if bytes.starts_with(HYPERLOGLOG.as_bytes()) => {
            return Ok(text(HYPERLOGLOG.into()));
        }
        Outcome::Bytes(bytes) => return Ok(text(bytes)),
        Outcome::Value(ValueOutcome::Array(items)) => items.into_iter().flatten().collect(),
        Outcome::Value(ValueOutcome::Set(mut members)) => {
            members.sort();
            members
        }
        Outcome::Value(ValueOutcome::Map(mut pairs)) => {
            pairs.sort();
            pairs.into_iter().flat_map(<[Bytes; 2]>::from).collect()
        }
        Outcome::Value(ValueOutcome::Scored(pairs)) => {
            pairs.into_iter().flat_map(|(member, score)| [member, score.get().to_string().into()]).collect()
        }
        other => bail!("a value in a backup reads as {other:?}"),
    };
    Ok(Reply::Array(items.into_iter().map(text).collect()))
}
