//! Warns of the commands that the source has been serving, and that Rivermark would refuse.

use std::collections::{BTreeMap, BTreeSet};

use rivermark_output::{human, printable};
use rivermark_protocol::commands::table::{find, is_absent};

use crate::fault::{Result, if_supported};
use crate::job::Job;
use crate::progress::note;
use crate::server::Fields;

/// Replicas, operators and the import itself send the commands that begin like this.
const NOT_FROM_PROGRAMS: [&str; 7] = ["psync", "sync", "replconf", "migrate", "spttl", "cluster|", "module|"];

pub(crate) async fn warn(job: &Job<'_>) -> Result<()> {
    let Some(live) = job.source.live() else { return Ok(()) };
    if live.server.may_be_rivermark() || !job.target.may_be_rivermark() {
        return Ok(());
    }
    let nodes: BTreeSet<_> = live.node_dbs().await?.into_iter().map(|(node, _)| node).collect();
    let mut counts = BTreeMap::new();
    for node in nodes {
        let info = if_supported(live.server.info(&(node, 0), &["commandstats"]).await)?.unwrap_or_default();
        for (name, calls) in missing(&info) {
            *counts.entry(name).or_default() += calls;
        }
    }
    if !counts.is_empty() {
        note(&format!(
            "Warning: the source has served commands that Rivermark does not have: {}. Programs that still send them will get errors.",
            human::command_counts(counts.iter().map(|(name, calls)| (name.as_str(), *calls)))
        ));
    }
    Ok(())
}

/// Of a line of INFO commandstats.
pub(super) fn calls(statistics: &str) -> Option<u64> {
    statistics.strip_prefix("calls=")?.split(',').next()?.parse().ok()
}

fn missing(info: &Fields) -> impl Iterator<Item = (String, u64)> {
    info.iter().filter_map(|(field, statistics)| {
        let name = field.strip_prefix("cmdstat_")?.to_ascii_lowercase();
        // A newer source has commands that no table knows.
        let is_missing = is_absent(name.as_bytes()) || find(name.split('|').next()?.as_bytes()).is_none();
        let calls = calls(statistics)?;
        let is_from_program = !NOT_FROM_PROGRAMS.iter().any(|prefix| name.starts_with(prefix));
        (is_missing && calls > 0 && is_from_program).then(|| (printable(name.as_bytes()), calls))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_missing_commands_of_programs_count() {
        let rows = [
            ("get", 9),
            ("geoadd", 3),
            ("JSON.SET", 2),
            ("sort", 0),
            ("sexpire", 4),
            ("psync", 1),
            ("cluster|meet", 1),
        ];
        let info =
            rows.map(|(name, calls)| (format!("cmdstat_{name}"), format!("calls={calls},usec=5"))).into();
        let expected =
            [("json.set", 2), ("geoadd", 3), ("sexpire", 4)].map(|(name, calls)| (name.to_owned(), calls));
        assert_eq!(missing(&info).collect::<Vec<_>>(), expected);
    }
}
