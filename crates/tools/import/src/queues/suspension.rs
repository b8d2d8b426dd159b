//! Keeps the target's policies from changing a stream while it is copied.
//!
//! A stream stays suspended until an import has found it complete. Its timers would otherwise take it ahead of the source, and no
//! later run could continue it. Streams that no policy concerns are not suspended.

use std::collections::BTreeSet;

use crate::fault::{Fault, Result, if_supported};
use crate::job::{Job, Writer};
use crate::model::{DefaultPolicy, Key, Summary};
use crate::progress::{counted, note};
use crate::read;
use crate::report::{Report, abbreviate};

const NO_XIMPORT: &str = "the target is not Rivermark 0.4 or later";
const NO_PERMISSION: &str = "the target's user needs +ximport, and +restore unless it has ~*";
const NOT_UPGRADED: &str =
    "the target has not completed an upgrade to 0.4 (`rivermark cluster finish-upgrade`)";

/// XIMPORT completes the target's upgrade, which cannot be undone. Only policies that would otherwise be left behind justify that.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Upgrade {
    Complete,
    Avoid,
}

/// Forgets that a copy is suspended. Must be called when the copy no longer exists.
pub(crate) fn forget(job: &Job<'_>, key: &Key) {
    job.queues.suspended.borrow_mut().remove(key);
}

/// Suspends the stream if either side has a policy for it, and returns whether it is suspended. `unseen` is a copy whose policies
/// are not known yet.
pub(crate) async fn prepare(writer: &Writer<'_>, source: &Summary, unseen: Option<&Summary>) -> Result<bool> {
    let Writer { job, key, .. } = *writer;
    let defaults = super::target_defaults(job).await?;
    let default = defaults.and_then(|all| DefaultPolicy::find(all, key));
    let mut is_needed = !source.policies.is_empty() || default.is_some() || defaults.is_none();
    if let Some(target) = unseen.filter(|_| !is_needed) {
        let policies = read::policies(&job.target, key, target).await?;
        is_needed = policies.is_suspended || !policies.is_empty();
    }
    let upgrade = if source.policies.is_empty() { Upgrade::Avoid } else { Upgrade::Complete };
    if !is_needed || suspend(writer, upgrade).await? {
        return Ok(is_needed);
    }
    let Some(default) = default else { return Ok(false) };
    let reason = job.queues.refusals.borrow().get(key).map_or(NOT_UPGRADED, String::as_str).to_owned();
    let obstacle = format!(
        "default policy for {} cannot be suspended, because {reason}. Fix that, or remove it with XDEFAULT DEL during the import",
        default.pattern
    );
    if default.limits_deliveries() && source.groups.values().any(|group| group.pending > 0) {
        return Err(Fault::StreamRefused(format!(
            "its pending entries could become dead letters: the {obstacle}"
        )));
    }
    note_once(job, &format!("Streams may change while they are copied: the {obstacle}."));
    Ok(false)
}

/// Returns whether the stream is suspended. If so, it exists.
pub(crate) async fn suspend(writer: &Writer<'_>, upgrade: Upgrade) -> Result<bool> {
    let Writer { job, key, .. } = *writer;
    if job.queues.is_suspended(key)
        || !job.target.may_be_rivermark()
        || job.queues.refusals.borrow().contains_key(key)
    {
        return Ok(job.queues.is_suspended(key));
    }
    // A read completes no upgrade, and this one fails without it.
    let probe = key.command("XINFO EXPORT").arg("FORGED").arg("+").take();
    if upgrade == Upgrade::Avoid && if_supported(job.target.query(key, probe).await)?.is_none() {
        return Ok(false);
    }
    writer.verify().await?;
    job.queues.suspended.borrow_mut().insert(key.clone(), false);
    // The command is sent alone, because a transaction would not say why it was refused.
    if let Err(fault) = job.target.apply(key, vec![key.command("XIMPORT BEGIN")]).await {
        job.queues.refusals.borrow_mut().insert(key.clone(), reason(key, fault)?);
        forget(job, key);
        return Ok(false);
    }
    job.queues.suspended.borrow_mut().insert(key.clone(), true);
    note_once(
        job,
        "The policies of copied streams are suspended at the target until an import of them has finished.",
    );
    Ok(true)
}

/// Why the target cannot take the stream's policies, if so. It writes nothing.
pub(super) async fn refusal(job: &Job<'_>, key: &Key) -> Result<Option<String>> {
    let known = job.queues.refusals.borrow().get(key).cloned();
    if known.is_some() || job.queues.is_suspended(key) {
        return Ok(known);
    } else if !job.target.may_be_rivermark() {
        return Ok(Some(NO_XIMPORT.to_owned()));
    }
    // The command and the permissions are checked before the arguments.
    match job.target.query(key, key.command("XIMPORT SET").arg("NOTHING").arg(0).take()).await {
        Err(Fault::StreamRefused(text)) if text.ends_with("syntax error") => Ok(None),
        other => other.err().map(|fault| reason(key, fault)).transpose(),
    }
}

fn reason(key: &Key, fault: Fault) -> Result<String> {
    match fault {
        Fault::Forbidden(_) => Ok(NO_PERMISSION.to_owned()),
        _ if fault.is_about_command() => Ok(NO_XIMPORT.to_owned()),
        Fault::StreamRefused(_) => Ok(format!("XIMPORT was refused ({})", fault.message_for(key))),
        other => Err(other),
    }
}

/// Resumes all streams but those that another run must complete.
pub(crate) async fn resume(job: &Job<'_>, report: &mut Report) -> anyhow::Result<()> {
    let mut keys = suspended(job);
    let differing = report.differing();
    keys.retain(|key| !differing.contains(key) && !report.failed.contains_key(key));
    let end = async |key: &Key| {
        job.target.apply(key, vec![key.command("XIMPORT END")]).await.map(|()| forget(job, key))
    };
    for (key, result) in job.each(&keys, end).await? {
        if let Err(reason) = result {
            report.streams.remove(key);
            report.failed.insert(key.clone(), reason);
        }
    }
    // An earlier run may have suspended streams that this one has not written.
    let others = report.left_alone.keys().chain(&report.only_at_target).cloned().collect();
    let read = async |key: &Key| if_supported(read::policies(&job.target, key, &Summary::default()).await);
    for (key, policies) in job.each(&others, read).await? {
        if policies.ok().flatten().is_some_and(|policies| policies.is_suspended) {
            job.queues.suspended.borrow_mut().insert(key.clone(), true);
        }
    }
    Ok(())
}

/// Reports the copies that remain suspended. Must be called however the import ends.
pub(crate) fn note_remaining(job: &Job<'_>) {
    let keys = suspended(job);
    if !keys.is_empty() {
        note(&format!(
            "The policies of {} stay suspended at {}, so nothing is retried, delayed or removed there: {}. An import that completes a \
             stream resumes them, and so does `XIMPORT END key`.",
            counted(keys.len() as u64, "stream"),
            job.target.address(),
            abbreviate(&keys)
        ));
    }
}

fn suspended(job: &Job<'_>) -> BTreeSet<Key> {
    job.queues.suspended.borrow().keys().cloned().collect()
}

pub(crate) fn note_once(job: &Job<'_>, text: &str) {
    if job.queues.notes.borrow_mut().insert(text.to_owned()) {
        note(text);
    }
}
