//! `rivermark backup --verify`.

use std::io;
use std::path::{Path, PathBuf};

use anyhow::Context;
use rivermark_commands::value::ValueType;
use rivermark_output::gaps::Gaps;
use rivermark_output::result::{self, json};
use rivermark_output::{human, printable, say};
use rivermark_stream::backup::Outline;

use crate::archive;
use crate::catalog::Catalog;
use crate::chain::{Chain, Policies};
use crate::report::{
    PARTIAL, Totals, add_gaps_of_backup, conclude, counted, stream_name, users_and_settings,
    warn_of_selection,
};

pub(crate) fn verify(paths: &[PathBuf], may_be_partial: bool) -> anyhow::Result<()> {
    match (Chain::open(paths), paths) {
        (Err(_), [path]) if archive::exists_at(path) => verify_archive(path, may_be_partial),
        (chain, _) => verify_chain(&chain?, true, may_be_partial),
    }
}

pub(crate) fn verify_archive(location: &Path, may_be_partial: bool) -> anyhow::Result<()> {
    let latest = archive::verify(location)?;
    say!("all checksums match. The latest point has:");
    verify_chain(&latest, false, may_be_partial)
}

fn verify_chain(chain: &Chain, names_files: bool, may_be_partial: bool) -> anyhow::Result<()> {
    let latest = chain.latest();
    let missing = chain.missing();
    let catalog = latest.catalog()?;
    let checked = catalog.streams().take_while(|_| missing.is_none());
    let policies = chain.check(checked, if missing.is_none() { catalog.record_bytes() } else { 0 })?;
    list(&catalog, &policies)?;
    let mut totals = Totals::default();
    let mut by_type = [Totals::default(); ValueType::ALL.len()];
    for listed in catalog.streams() {
        let listed = listed?;
        totals.add_with_policy(&listed, policies.get(&listed.key));
        if let Some(kind) = listed.outline.value_type {
            by_type[kind as usize].add(&listed);
        }
    }
    // There may be millions, so they are only counted.
    for (kind, of_type) in ValueType::ALL.into_iter().zip(by_type).filter(|(_, of_type)| of_type.values > 0) {
        say!(
            "{} of type {}, {}",
            counted(of_type.values, "value", "values"),
            kind.name(),
            human::bytes(of_type.bytes)
        );
    }
    for (name, _) in latest.topology.users().iter() {
        say!("user {}", printable(name));
    }
    for file in chain.files().filter(|_| names_files) {
        let kind = if file.summary.earlier.is_empty() { "full" } else { "incremental" };
        let moment = human::utc(file.summary.moment.get());
        let size = human::bytes(file.bytes());
        say!("{}: {kind} backup {:016x} of {moment} UTC, {size}", file.name, file.id());
    }
    result::record(json!({
        "time_ms": latest.summary.moment.get(),
        "totals": totals.json(),
        "missing_shards": latest.summary.missing_shards,
        "missing_file": missing.as_ref().map(ToString::to_string),
    }));
    warn_of_selection(&latest.topology);
    let mut gaps = Gaps::default();
    gaps.accept(PARTIAL.into_iter().filter(|_| may_be_partial));
    add_gaps_of_backup(&mut gaps, &latest.summary.missing_shards, &latest.topology);
    conclude(&gaps)
        .context("all checksums match, but the backup is partial, which only --partial accepts")?;
    match missing {
        None => say!("OK: {totals}; {}", users_and_settings(&latest.topology)),
        Some(missing) => say!("all checksums match. A restore also needs {missing}, which was not checked"),
    }
    Ok(())
}

fn list(catalog: &Catalog, policies: &Policies) -> io::Result<()> {
    let has_delayed = policies.values().any(|policy| policy.delayed > 0);
    let column = |text: &str| if has_delayed { format!(" {text:>9}") } else { String::new() };
    say!(
        "{:>13} {:>7} {:>9}{} {:>9}  {:19}  stream",
        "entries",
        "groups",
        "pending",
        column("delayed"),
        "size",
        "expires (UTC)"
    );
    catalog.visit_by_name(|listed| {
        let Outline { totals, deadline, .. } = listed.outline;
        let [entries, groups, pending] = [totals.entries, totals.groups, totals.pending].map(human::count);
        let expires = deadline.map_or_else(|| "never".to_owned(), |deadline| human::utc(deadline.get()));
        say!(
            "{entries:>13} {groups:>7} {pending:>9}{} {:>9}  {expires:19}  {}",
            column(&human::count(policies.get(&listed.key).map_or(0, |policy| policy.delayed))),
            human::bytes(listed.bytes()),
            stream_name(&listed.key)
        );
    })
}
