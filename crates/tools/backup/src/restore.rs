//! `rivermark restore`.
//!
//! The files are checked before the cluster is touched. The cluster records which restores are unfinished, and each
//! stream shows its own progress, so the same command resumes from any machine. `existing.rs` skips streams that
//! already exist, and `merge.rs` merges into them. `job_queues.rs` and `libraries.rs` have the rules for queues that consist of many
//! keys.

mod advice;
mod existing;
mod job_queues;
mod libraries;
mod live_lists;
mod loader;
mod merge;
mod merge_report;
mod passes;
mod policies;
mod queue_plan;
mod recording;
mod restored;
mod selection;
mod source;

use std::cell::RefCell;
use std::path::{Path, PathBuf};
use std::time::Instant;

use anyhow::{Context, bail, ensure};
use futures_util::future::LocalBoxFuture;
use rivermark_cluster::archive::ArchiveChange;
use rivermark_cluster::command::SetUser;
use rivermark_cluster::scripts::AddLibraries;
use rivermark_cluster::{Command, DEFAULT_USER, Setting, Topology};
use rivermark_commands::command::{Joined, MergeResult};
use rivermark_output::gaps::{Gap, Gaps};
use rivermark_output::result::{self, json};
use rivermark_output::{human, say, say_err};
use rivermark_raft::check_upgrade_window;
use rivermark_types::{StreamKey, versions};

use crate::archive::{self, Archive, Wanted};
use crate::arguments::{Groups, RestoreArguments};
use crate::chain::Chain;
use crate::listing::ListedStream;
use crate::loads::Target;
use crate::progress::Progress;
use crate::remote::{ConnectFuture, RemoteCluster};
use crate::report::{
    add_gaps_of_backup, conclude, counted, stream_name, users_and_settings, warn_of_future, warn_of_selection,
};
use crate::restore::advice::with_value;
use crate::restore::existing::{Mode, first_existing};
use crate::restore::job_queues::{JobQueues, QueueNames, QueueState, may_be_counter};
use crate::restore::libraries::{Declared, may_list_queues};
use crate::restore::loader::{Loader, find_progress};
use crate::restore::merge_report::MergeReport;
use crate::restore::passes::{Owner, RestoreKind, restore_in_passes};
use crate::restore::queue_plan::{pattern_for, plan_queues, report_queues};
use crate::restore::recording::Recording;
use crate::restore::restored::Restored;
use crate::restore::selection::{NO_RETENTION_ID, Selection};
use crate::restore::source::Source;

const MERGE_ID: u64 = 1 << 41;
const DRY_RUN_ID: u64 = 1 << 42;
const JOIN_ID: u64 = 1 << 43;

/// # Errors
/// A file is not intact, the cluster holds conflicting data, the restore was interrupted, or it has left out something that no
/// flag accepts.
pub fn restore<'a>(
    arguments: &'a RestoreArguments,
    connecting: ConnectFuture<'a>,
) -> LocalBoxFuture<'a, anyhow::Result<()>> {
    if arguments.abandon {
        Box::pin(abandon(arguments, connecting))
    } else {
        Box::pin(run(arguments, connecting))
    }
}

fn open_files(paths: &[PathBuf]) -> anyhow::Result<Chain> {
    match (Chain::open(paths), paths) {
        (Err(_), [path]) if archive::exists_at(path) => {
            bail!("{} is an archive: write --archive before it", path.display())
        }
        (chain, _) => chain,
    }
}

/// What the names of the keys say about queues, for the keys of an archive that are not read.
#[derive(Default)]
struct UnreadNames {
    of_bullmq: QueueNames,
    declared: Declared,
}

/// Reads the wanted point of an archive as a backup. Also returns the connection, which it may have used. `names` gets the keys that it
/// leaves out.
async fn open_archive<'a>(
    location: &Path,
    arguments: &RestoreArguments,
    selection: &mut Selection,
    names: &RefCell<UnreadNames>,
    mut connecting: ConnectFuture<'a>,
) -> anyhow::Result<(Chain, ConnectFuture<'a>)> {
    let mut archive = Archive::open(location)?;
    let wanted = match arguments.at {
        Some(time) => Wanted::At(time),
        None if arguments.before_flush => {
            let operator = archive
                .learn_flushes_from(RemoteCluster::connect(connecting, &arguments.cluster).await?)
                .await?;
            connecting = Box::pin(async { Ok(operator) });
            Wanted::BeforeFlush(selection.databases)
        }
        None => Wanted::Latest,
    };
    let point = archive.find(wanted)?;
    // In the other databases, a merge would bring back the jobs that have been finished since.
    if arguments.merge {
        selection.databases = selection.databases.intersection(point.flushed);
    }
    let is_wanted = |key: &StreamKey| selection.contains(key) || may_be_counter(key) || may_list_queues(key);
    let chain = archive.read(&point, &|key| {
        if !is_wanted(key) {
            names.borrow_mut().of_bullmq.add_name(key);
            names.borrow_mut().declared.add_name(key);
        }
        is_wanted(key)
    })?;
    let catalog = chain.latest().catalog()?;
    let declared = &mut names.borrow_mut().declared;
    declared.add_backup(&chain, &catalog)?;
    let parts = declared.parts();
    if selection.renames() || !parts.survey(&catalog, selection, |_| false)?.may_cut_queue(selection) {
        return Ok((chain, connecting));
    }
    // Only reading the other keys of a queue shows which of them existed at the point.
    drop((catalog, chain));
    Ok((archive.read(&point, &|key| is_wanted(key) || parts.contains(key))?, connecting))
}

async fn run(arguments: &RestoreArguments, connecting: ConnectFuture<'_>) -> anyhow::Result<()> {
    let started = Instant::now();
    let mut selection = Selection::of(arguments);
    let names = RefCell::default();
    let (chain, connecting) = match &arguments.archive {
        Some(location) => open_archive(location, arguments, &mut selection, &names, connecting).await?,
        None => (open_files(&arguments.files)?, connecting),
    };
    let latest = chain.latest();
    if let Some(missing) = chain.missing() {
        bail!("{} is incremental and builds on {missing}: specify that file too", latest.name);
    }
    let catalog = latest.catalog()?;
    let bytes = selection.bytes_in(&catalog)?;
    let policies = chain.check(selection.streams(&catalog), bytes)?;
    let remote = RemoteCluster::connect(connecting, &arguments.cluster).await?;
    check_upgrade_window(&remote.topology).map_err(anyhow::Error::msg)?;
    let source = Source {
        chain: &chain,
        catalog: &catalog,
        selection: &selection,
        policies: &policies,
        bytes,
        unfinished: how_to_resume(arguments),
        recording: arguments
            .merge
            .then(|| Recording::new(arguments, latest, remote.topology.version()))
            .transpose()?,
    };
    let UnreadNames { of_bullmq, mut declared } = names.into_inner();
    let mut queues = plan_queues(&remote, &source, of_bullmq).await?;
    declared.add_backup(&chain, &catalog)?;
    let survey = declared.parts().survey(&catalog, &selection, |listed| queues.contains(listed))?;
    // Under a prefix, no worker or producer uses the parts.
    if !selection.renames() {
        survey.ensure_whole_queues(&source)?;
    }
    let mut restored = match source.recording {
        Some(recording) => run_merge(&remote, &source, arguments, &mut queues, recording).await?,
        None => run_load(&remote, &source, arguments, &mut queues).await?,
    };
    if !arguments.dry_run {
        report_end(&source, &restored, started);
    }
    report_held(survey.held + queues.held(), &source)?;
    report_queues(&queues, &selection, &mut restored.gaps);
    end(restored.gaps, &source, arguments)
}

fn end(mut gaps: Gaps, source: &Source<'_>, arguments: &RestoreArguments) -> anyhow::Result<()> {
    let latest = source.chain.latest();
    add_gaps_of_backup(&mut gaps, &latest.summary.missing_shards, &latest.topology);
    for kind in [Gap::Shards, Gap::UnfinishedRestore] {
        gaps.advise(
            kind,
            format!("If no better backup exists, and a script must go on, add --accept {}", kind.name()),
        );
    }
    gaps.accept(arguments.accept.iter().copied());
    if arguments.skip_existing {
        gaps.accept([Gap::Keys, Gap::Queues]);
    }
    if arguments.groups == Some(Groups::Skip) {
        gaps.accept([Gap::Groups]);
    }
    conclude(&gaps)
}

/// Restores the selected keys that the cluster does not have, and reports the result.
async fn run_load(
    remote: &RemoteCluster,
    source: &Source<'_>,
    arguments: &RestoreArguments,
    queues: &mut JobQueues,
) -> anyhow::Result<Restored> {
    let Source { selection, unfinished, .. } = *source;
    let latest = source.chain.latest();
    let selection_id = selection.id(latest.id());
    let interrupted = find_interrupted(&remote.topology, selection, selection_id)?;
    let mode = match interrupted {
        Some(mode) => {
            say!("continuing an interrupted restore");
            mode
        }
        None => begin(remote, source).await?,
    };
    let (mut restored, skipped) =
        load(remote, source, queues, mode, interrupted.is_some()).await.context(unfinished)?;
    let is_whole_archive = arguments.archive.is_some() && selection.includes_metadata(mode);
    if is_whole_archive && remote.topology.version() >= versions::ARCHIVE_INVENTORY {
        remote
            .propose(&Command::Archive(ArchiveChange::Expect { is_expected: true }))
            .await
            .context(unfinished)?;
    }
    if selection.includes_metadata(mode) {
        restore_limits(remote, &latest.topology).await.context(unfinished)?;
    }
    remote.propose(&Command::EndRestore(mode.restore_id(selection_id))).await.context(unfinished)?;
    let metadata = if selection.includes_metadata(mode) {
        users_and_settings(&latest.topology)
    } else {
        "no users or settings".to_owned()
    };
    restored.report(&metadata);
    result::record(json!({ "skipped": skipped }));
    if skipped > 0 {
        let note = if interrupted.is_some() {
            ", including any that the interrupted restore had completed"
        } else {
            ""
        };
        say!("skipped {}{note}", counted(skipped, "key that exists", "keys that exist"));
        restored.gaps.advise(
            Gap::Keys,
            "Only the missing streams were restored, because the others exist and may differ from the backup. Add --skip-existing if \
             that is intended; otherwise delete or rename them, and run the command again",
        );
    }
    Ok(restored)
}

fn how_to_resume(arguments: &RestoreArguments) -> &'static str {
    // The latest point changes, and so does the one that a duration selects. `--before-flush` selects the databases too.
    if arguments.archive.is_some() && !arguments.before_flush {
        "the restore is unfinished (to resume it, run the same command again, with --at and the time of the point)"
    } else {
        "the restore is unfinished (to resume it, run the same command again)"
    }
}

/// Returns what was restored, and how many keys were skipped.
async fn load(
    remote: &RemoteCluster,
    source: &Source<'_>,
    queues: &mut JobQueues,
    mode: Mode,
    is_resumed: bool,
) -> anyhow::Result<(Restored, u64)> {
    let progress = Progress::new("restoring", source.bytes);
    let mut skipped = 0;
    let mut has_modified = false;
    let load_batch = async |batch: &[ListedStream], _, restored: &mut Restored| {
        let mut targets = source.targets(batch);
        let mut loader = Loader::new(remote, source.chain, mode);
        match mode {
            Mode::SkipExisting => loader.skip_existing(&mut targets).await?,
            Mode::Exclusive if is_resumed => find_progress(remote, targets.iter_mut()).await?,
            Mode::Exclusive => {}
        }
        let missing: u64 = targets.iter().map(Target::missing_bytes).sum();
        progress.advance(batch.iter().map(ListedStream::bytes).sum::<u64>() - missing);
        loader.load(&targets, &progress).await?;
        for target in targets.iter().filter(|target| !loader.skipped.contains(&target.key)) {
            restored.add(target, source.policies);
        }
        for key in &loader.skipped {
            skipped += 1;
            restored.gaps.add(Gap::Keys, || format!("already exists: {}", stream_name(key)));
        }
        for key in &loader.modified {
            progress.clear();
            say_err!("changed by a client during the restore: {}", stream_name(key));
            has_modified = true;
        }
        Ok(())
    };
    let restored =
        restore_in_passes(remote, source, queues, RestoreKind::Load(mode), &progress, load_batch).await?;
    ensure!(
        !has_modified,
        "all streams were restored except those listed above. Stop their clients, and rename or delete them first"
    );
    Ok((restored, skipped))
}

/// Merges the selected keys, and reports the result. Repeating a merge changes nothing, so an interrupted one simply starts again.
async fn run_merge(
    remote: &RemoteCluster,
    source: &Source<'_>,
    arguments: &RestoreArguments,
    queues: &mut JobQueues,
    recording: Recording,
) -> anyhow::Result<Restored> {
    let (kind, id) = if arguments.dry_run {
        (RestoreKind::DryRun, DRY_RUN_ID)
    } else {
        (RestoreKind::Merge, if arguments.join { JOIN_ID } else { MERGE_ID })
    };
    let id = source.selection.id(source.chain.latest().id()) ^ id;
    // Streams that have expired in the backup are included, because a live stream may have a later expiry.
    // A cluster that cannot merge must not be left with an unfinished restore.
    remote.prepare_merges(&[]).await?;
    remote.propose(&Command::BeginRestore(id)).await?;
    let progress = Progress::new("merging", source.bytes);
    let mode = kind.merge_mode();
    let mut existing = MergeReport::new(arguments.groups == Some(Groups::Deliver));
    for (queue, _) in queues.by_name.iter().filter(|(_, queue)| queue.state == QueueState::PutBack) {
        let pattern = with_value("--match", pattern_for(queue).as_ref());
        existing.repeated.add(|| format!("the BullMQ queue {} ({pattern})", stream_name(queue)));
    }
    let merge_batch = async |batch: &[ListedStream], owner, restored: &mut Restored| {
        let targets = source.targets(batch);
        let results = match owner {
            Owner::Unknown => recording.merge(remote, source.chain, &targets, &progress).await?,
            Owner::BullMq => merge::merge(remote, source.chain, &targets, mode, &progress).await?,
        };
        for (target, result) in targets.iter().zip(results) {
            if let MergeResult::Created | MergeResult::Joined(Joined { is_created: true, .. }) = result {
                restored.add(target, source.policies);
            }
            existing.add(target, &result, source.policies, &mut restored.gaps);
        }
        Ok(())
    };
    let mut restored = restore_in_passes(remote, source, queues, kind, &progress, merge_batch)
        .await
        .context(source.unfinished)?;
    drop(progress);
    remote.propose(&Command::EndRestore(id)).await.context(source.unfinished)?;
    if arguments.dry_run {
        say!("dry run: nothing was changed");
        say!("would restore {}", restored.alive);
        result::record(json!({ "totals": restored.alive.json() }));
    } else {
        restored.report("no users or settings");
    }
    existing.report(mode, &restored.gaps);
    if !recording.covers_all_keys {
        say_err!(
            "warning: until `rivermark cluster finish-upgrade`, repeating this merge can put finished jobs back"
        );
    }
    advise_on_merge(&mut restored.gaps, source, arguments);
    Ok(restored)
}

fn advise_on_merge(gaps: &mut Gaps, source: &Source<'_>, arguments: &RestoreArguments) {
    let time = source.chain.latest().summary.moment;
    let mut command = advice::merge_command(arguments, source.selection.databases, time);
    if gaps.count(Gap::Members) > 0 && !arguments.accept.contains(&Gap::Members) {
        command += " --join";
    }
    if gaps.count(Gap::Groups) > 0 && arguments.groups.is_none() {
        command += " --groups deliver";
    }
    gaps.advise(Gap::Keys, "To get the backup's contents under other names, restore with --match and --into");
    gaps.advise(
        Gap::Members,
        "To leave them out, add --accept members. To put them beside the live ones, run:",
    );
    let first = if source.recording.is_some_and(|recording| recording.covers_all_keys) {
        ""
    } else {
        "finish the upgrade, and "
    };
    gaps.advise(
        Gap::Groups,
        format!(
            "To merge without giving them those entries, add --groups skip. To give each once, {first}run:"
        ),
    );
    for kind in [Gap::Members, Gap::Groups] {
        gaps.advise(kind, format!("  {command}"));
    }
}

fn report_end(source: &Source<'_>, restored: &Restored, started: Instant) {
    let latest = source.chain.latest();
    result::record(
        json!({ "time_ms": latest.summary.moment.get(), "missing_shards": latest.summary.missing_shards }),
    );
    say!(
        "the data is as of {} UTC; the restore took {:.1} s",
        human::utc(latest.summary.moment.get()),
        started.elapsed().as_secs_f64()
    );
    restored.policies.report();
    warn_of_future(latest.summary.moment);
    warn_of_selection(&latest.topology);
}

/// `in_queues` counts those of job libraries. The pending entries of the selected streams are added.
fn report_held(in_queues: u64, source: &Source<'_>) -> anyhow::Result<()> {
    let mut held = in_queues;
    for listed in source.selection.streams(source.catalog) {
        held += listed?.outline.totals.pending;
    }
    result::record(json!({ "held_jobs": held }));
    if held > 0 {
        say_err!(
            "warning: workers held {} at the point. Any that they have finished since can run again, also after a lease or a visibility \
             timeout",
            counted(held, "job", "jobs")
        );
    }
    Ok(())
}

/// The mode of the restore that this one resumes.
fn find_interrupted(topology: &Topology, selection: &Selection, id: u64) -> anyhow::Result<Option<Mode>> {
    let find = |id| {
        [Mode::Exclusive, Mode::SkipExisting]
            .into_iter()
            .find(|mode| topology.is_restoring(mode.restore_id(id)))
    };
    ensure!(
        find(id ^ NO_RETENTION_ID).is_none(),
        "the interrupted restore of this backup was started {} --no-retention: resume it that way, or end it with `rivermark restore \
         --abandon`, delete its streams and restore again",
        if selection.no_retention { "without" } else { "with" }
    );
    if find(id) == Some(Mode::SkipExisting)
        && !selection.skip_existing
        && selection.includes_metadata(Mode::Exclusive)
    {
        bail!(
            "the interrupted restore of this backup was started with --skip-existing, which leaves out users and \
                 settings: add that flag to resume it, or end it with `rivermark restore --abandon` and restore into \
                 an empty cluster"
        )
    }
    Ok(find(id))
}

async fn abandon(arguments: &RestoreArguments, connecting: ConnectFuture<'_>) -> anyhow::Result<()> {
    let remote = RemoteCluster::connect(connecting, &arguments.cluster).await?;
    let unfinished = remote.topology.unfinished_restores();
    for id in unfinished {
        remote.propose(&Command::EndRestore(*id)).await?;
    }
    result::record(json!({ "abandoned": unfinished.len() }));
    if unfinished.is_empty() {
        say!("there are no unfinished restores");
    } else {
        say!(
            "abandoned all unfinished restores. Their streams remain and may be incomplete: compare them with `rivermark \
             backup --verify FILE`, and delete those that you do not want. The fields of an incomplete hash do not expire. Also delete any keys that match {{*}}merging:* or \
             {{*}}restoring:*"
        );
    }
    Ok(())
}

/// Records a new restore in the cluster, unless existing streams are a reason to refuse it.
async fn begin(remote: &RemoteCluster, source: &Source<'_>) -> anyhow::Result<Mode> {
    let Source { selection, chain, .. } = source;
    let conflict = if selection.skip_existing { None } else { find_conflict(remote, source).await? };
    let mode = Mode::choose(selection.skip_existing, selection.prefix.as_deref(), conflict.is_some())
        .with_context(|| conflict.unwrap_or_default())?;
    // Users come first, so that the streams are never open to more people than they were.
    if selection.includes_metadata(mode) {
        restore_metadata(remote, &chain.latest().topology).await?;
    }
    remote.propose(&Command::BeginRestore(mode.restore_id(selection.id(chain.latest().id())))).await?;
    Ok(mode)
}

/// Returns the error message if the cluster has conflicting streams.
async fn find_conflict(remote: &RemoteCluster, source: &Source<'_>) -> anyhow::Result<Option<String>> {
    if source.selection.prefix.is_none() {
        let count = remote.count(Vec::new()).await?;
        return Ok((count > 0).then(|| {
            format!(
                "the cluster holds {}, so nothing was restored. Use a fresh cluster, add --merge to put the backup in \
                 front of the live streams, add --skip-existing to restore only the missing streams, or add --into PREFIX to restore under other names",
                counted(count, "key", "keys")
            )
        }));
    }
    for batch in source.batches() {
        if let Some(key) = first_existing(remote, &source.targets(&batch?)).await? {
            return Ok(Some(format!(
                "the key {} exists, so nothing was restored. Choose another prefix, delete the key, or add \
                 --skip-existing to restore only the missing streams",
                stream_name(key)
            )));
        }
    }
    Ok(None)
}

async fn restore_metadata(remote: &RemoteCluster, saved: &Topology) -> anyhow::Result<()> {
    // A partial backup may lack the metadata.
    if saved.cluster_id().is_none() {
        return Ok(());
    }
    let of_users = saved.users().iter().map(|(_, record)| record.user.version());
    let of_policies = saved.default_policies().iter().map(|policy| policy.version());
    let of_limits = saved.limits().iter().map(|_| versions::LIMITS);
    let settings = Setting::ALL.map(|setting| (setting, saved.settings().get(setting)));
    let changed = settings.iter().filter(|(setting, value)| *value != setting.spec().default);
    let of_settings = changed.map(|(setting, value)| setting.version(*value));
    let needed = of_users.chain(of_policies).chain(of_limits).chain(of_settings).max().unwrap_or(0);
    ensure!(
        needed <= remote.topology.version(),
        "the backup's users, limits, settings or default policies need cluster version {needed}. Upgrade all nodes, run `rivermark \
         cluster finish-upgrade`, and restore again"
    );
    if !saved.libraries().is_empty() {
        let libraries =
            AddLibraries { libraries: saved.libraries().to_vec(), flushes: false, replaces: true };
        remote.propose(&Command::AddLibraries(libraries)).await?;
    }
    // A node of an earlier release would stop at a setting that it does not know.
    let settings =
        settings.into_iter().filter(|(setting, value)| setting.version(*value) <= remote.topology.version());
    remote.propose(&Command::SetSettings(settings.collect())).await?;
    for policy in saved.default_policies() {
        remote.propose(&Command::SetDefaultPolicy(policy.clone())).await?;
    }
    let would_open = saved.users().is_default_open() == Some(true) && remote.requires_password().await;
    for (name, record) in saved.users().iter() {
        if would_open && name == DEFAULT_USER {
            say_err!(
                "The user `default` was left as it is, because it has no password in the backup, and this cluster requires one."
            );
            continue;
        }
        let replaces = remote.topology.users().get(name).map_or(0, |present| present.revision);
        remote
            .propose(&Command::SetUser(SetUser { name: name.clone(), replaces, user: record.user.clone() }))
            .await?;
    }
    Ok(())
}

/// Limits come last, because a database may have held more than its limit.
async fn restore_limits(remote: &RemoteCluster, saved: &Topology) -> anyhow::Result<()> {
    for limits in saved.limits() {
        remote.propose(&Command::SetLimits(limits.clone())).await?;
    }
    Ok(())
}
