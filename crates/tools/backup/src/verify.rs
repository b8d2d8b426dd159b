//! `rivermark backup --verify`.

use std::path::PathBuf;

use rivermark_output::{human, printable, say};
use rivermark_stream::backup::Outline;

use crate::catalog::ListedStream;
use crate::chain::Chain;
use crate::report::{stream_name, totals, users_and_settings, warn_of_missing, warn_of_unfinished_restore};

pub(crate) fn verify(paths: &[PathBuf]) -> anyhow::Result<()> {
    let chain = Chain::open(paths)?;
    let (latest, missing) = (chain.latest(), chain.missing());
    let catalog = latest.catalog()?;
    chain.check(catalog.streams().filter(|_| missing.is_none()))?;
    list(catalog.streams().collect());
    for (name, _) in latest.topology.users().iter() {
        say!("user {}", printable(name));
    }
    for file in chain.files() {
        let kind = if file.summary.earlier.is_empty() { "full" } else { "incremental" };
        let (moment, size) = (human::utc(file.summary.moment.get()), human::bytes(file.bytes()));
        say!("{}: {kind} backup {:016x} of {moment} UTC, {size}", file.name, file.id());
    }
    warn_of_missing(&latest.summary.missing_shards);
    warn_of_unfinished_restore(&latest.topology);
    match missing {
        None => say!("OK: {}; {}", totals(catalog.streams()), users_and_settings(&latest.topology)),
        Some(missing) => say!("all checksums match. A restore also needs {missing}, which was not checked"),
    }
    Ok(())
}

fn list(mut streams: Vec<&ListedStream>) {
    streams.sort_by_key(|listed| (listed.key.database(), listed.key.name()));
    say!("{:>13} {:>7} {:>9} {:>9}  {:19}  stream", "entries", "groups", "pending", "size", "expires (UTC)");
    for listed in streams {
        let Outline { totals, deadline, .. } = listed.outline;
        let [entries, groups, pending] = [totals.entries, totals.groups, totals.pending].map(human::count);
        let expires = deadline.map_or_else(|| "never".to_owned(), |deadline| human::utc(deadline.get()));
        say!(
            "{entries:>13} {groups:>7} {pending:>9} {:>9}  {expires:19}  {}",
            human::bytes(listed.bytes()),
            stream_name(&listed.key)
        );
    }
}
