//! `rivermark erase-deleted`: runs an erasure, and names what it leaves.

use std::process::ExitCode;

use anyhow::anyhow;
use rivermark_control::erasure::{Erased, KeptCopies, KeptStandby, erase_deleted};
use rivermark_output::{human, say, say_err};

use crate::admin::endpoint;
use crate::args::OperateTarget;
use crate::client::Client;
use crate::operate::rpc::{Needs, operator};
use crate::table::ReportFormat;

/// # Errors
/// Some files may still have removed entries.
pub async fn run(target: &OperateTarget) -> anyhow::Result<ExitCode> {
    let operator =
        operator(&Client::open(&target.connection, endpoint).await?, &target.connection, Needs::Secret)
            .await?;
    let erased = erase_deleted(&operator, target.wait_max(), &|step| say_err!("{step}")).await;
    let erased = erased.map_err(|cause| anyhow!("the erasure is not complete: {cause}"))?;
    match target.output.format {
        ReportFormat::Json => say!("{}", serde_json::to_string_pretty(&erased)?),
        ReportFormat::Table => print(&erased),
    }
    Ok(ExitCode::SUCCESS)
}

fn print(erased: &Erased) {
    let nodes: Vec<String> = erased.nodes.iter().map(u64::to_string).collect();
    let noun = if nodes.len() == 1 { "node" } else { "nodes" };
    say!(
        "The entries that were removed before this command are erased from the files of {noun} {}.",
        nodes.join(", ")
    );
    let describe = |KeptCopies { database, stream, group, count }: &KeptCopies| {
        let group = group.as_ref().map(|group| format!(", group \"{group}\"")).unwrap_or_default();
        format!("\"{stream}\" in database {database}{group}: {}", human::count(*count))
    };
    let jobs = erased.kept_jobs.iter().map(describe);
    let letters = erased.dead_letters.iter().map(describe);
    list("Groups keep their own copies of these trimmed jobs. Acknowledge them, and erase again:", jobs);
    list(
        "These streams have dead letters, which are copies of entries. Delete those that must go, and erase again:",
        letters,
    );
    let files = erased.kept_files.iter().map(|kept| format!("node {}: {}", kept.node, kept.path));
    list(
        "These files of log entries were set aside for you, and may have removed entries. Delete them if you do not need them:",
        files,
    );
    print_other_copies(erased);
}

fn print_other_copies(erased: &Erased) {
    const REMEDY: &str = "Once a standby has copied the removal, run `rivermark erase-deleted` there too, or destroy its disks";
    let describe = |standby: &KeptStandby| {
        format!(
            "the cluster whose id begins with {}; its follower connected from {} on {} UTC",
            standby.cluster_id_prefix,
            standby.follower_host,
            human::utc(standby.seen_at_ms)
        )
    };
    match &erased.standbys {
        Some(standbys) => list(
            &format!("The entries remain in the files of these standbys. {REMEDY}:"),
            standbys.iter().map(describe),
        ),
        None => say!(
            "Until its upgrade is finished, the cluster cannot tell whether it has a standby, whose files keep the entries. {REMEDY}."
        ),
    }
    if let Some(source) = &erased.source {
        say!(
            "This cluster is a standby, and the entries remain in the files of its source, {source}. Run `rivermark erase-deleted` there too."
        );
    }
    if let Some(location) = &erased.archive {
        say!(
            "The entries remain in the archive {location} until --keep-days removes its files. To erase them sooner, start the archiver \
             with a new directory or prefix, and delete the old one once the new archive is complete."
        );
    }
    say!("Earlier backups keep the entries too, until you delete them. So may a backup that is running now.");
}

fn list(heading: &str, lines: impl ExactSizeIterator<Item = String>) {
    if lines.len() > 0 {
        say!("{heading}");
        for line in lines {
            say!("  {line}");
        }
    }
}
