//! `rivermark backup --verify`.

use rivermark_commands::value::ValueType;
use std::path::PathBuf;

use rivermark_output::{human, printable, say};
use rivermark_stream::backup::Outline;

use crate::catalog::ListedStream;
use crate::chain::{Chain, Policies};
use crate::report::{
    counted, delayed, stream_name, totals, users_and_settings, warn_of_missing, warn_of_unfinished_restore,
};

pub(crate) fn verify(paths: &[PathBuf]) -> anyhow::Result<()> {
    let chain = Chain::open(paths)?;
    let latest = chain.latest();
    let missing = chain.missing();
    let catalog = latest.catalog()?;
    let policies = chain.check(catalog.streams().filter(|_| missing.is_none()))?;
    let (values, streams) = catalog.streams().partition(|listed| listed.is_value());
    list(streams, &policies);
    list_values(&values);
    for (name, _) in latest.topology.users().iter() {
        say!("user {}", printable(name));
    }
    for file in chain.files() {
        let kind = if file.summary.earlier.is_empty() { "full" } else { "incremental" };
        let moment = human::utc(file.summary.moment.get());
        let size = human::bytes(file.bytes());
        say!("{}: {kind} backup {:016x} of {moment} UTC, {size}", file.name, file.id());
    }
    warn_of_missing(&latest.summary.missing_shards);
    warn_of_unfinished_restore(&latest.topology);
    match missing {
        None => say!(
            "OK: {}{}; {}",
            totals(catalog.streams()),
            delayed(catalog.streams(), &policies),
            users_and_settings(&latest.topology)
        ),
        Some(missing) => say!("all checksums match. A restore also needs {missing}, which was not checked"),
    }
    Ok(())
}

/// There may be millions, so they are counted by type.
fn list_values(values: &[&ListedStream]) {
    for kind in ValueType::ALL {
        let of_type = values.iter().filter(|listed| listed.outline.value_type == Some(kind));
        if let keys @ 1.. = of_type.clone().count() as u64 {
            let size = human::bytes(of_type.map(|listed| listed.bytes()).sum());
            say!("{} of type {}, {size}", counted(keys, "value", "values"), kind.name());
        }
    }
}

fn list(mut streams: Vec<&ListedStream>, policies: &Policies) {
    streams.sort_by_key(|listed| (listed.key.database(), listed.key.name()));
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
    for listed in streams {
        let Outline { totals, deadline, .. } = listed.outline;
        let [entries, groups, pending] = [totals.entries, totals.groups, totals.pending].map(human::count);
        let expires = deadline.map_or_else(|| "never".to_owned(), |deadline| human::utc(deadline.get()));
        say!(
            "{entries:>13} {groups:>7} {pending:>9}{} {:>9}  {expires:19}  {}",
            column(&human::count(policies.get(&listed.key).map_or(0, |policy| policy.delayed))),
            human::bytes(listed.bytes()),
            stream_name(&listed.key)
        );
    }
}
