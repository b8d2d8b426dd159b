//! INFO: what clients and tools look for, under the names that Redis uses.
//!
//! Every line is accurate for this server. Lines for which it has no value are omitted.

mod cluster;
mod commands;
mod process;

pub(super) use commands::PERCENTILES;

use std::fmt::Write;

use bytes::Bytes;
use rivermark_protocol::Frame;

use crate::node::Node;

type Lines = Vec<(String, String)>;

/// The forms of INFO that show a section, besides the one that names it.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Inclusion {
    /// INFO without sections, and INFO default, all and everything.
    Always,
    /// Only INFO all and everything.
    InAll,
}

#[derive(Clone, Copy)]
enum Section {
    Server,
    Clients,
    Memory,
    Persistence,
    History,
    Stats,
    Replication,
    Cpu,
    Modules,
    CommandStats,
    ErrorStats,
    LatencyStats,
    Cluster,
    Time,
    Keyspace,
}

/// The sections in the order of Redis, each with its title and the forms that show it. Clients ask for a section by its title, in
/// any case.
const SECTIONS: [(Section, &str, Inclusion); 15] = [
    (Section::Server, "Server", Inclusion::Always),
    (Section::Clients, "Clients", Inclusion::Always),
    (Section::Memory, "Memory", Inclusion::Always),
    (Section::Persistence, "Persistence", Inclusion::Always),
    (Section::Stats, "Stats", Inclusion::Always),
    (Section::Replication, "Replication", Inclusion::Always),
    (Section::Cpu, "CPU", Inclusion::Always),
    (Section::Modules, "Modules", Inclusion::Always),
    (Section::CommandStats, "Commandstats", Inclusion::InAll),
    (Section::ErrorStats, "Errorstats", Inclusion::Always),
    (Section::LatencyStats, "Latencystats", Inclusion::InAll),
    (Section::Cluster, "Cluster", Inclusion::Always),
    (Section::Time, "Time", Inclusion::InAll),
    (Section::History, "History", Inclusion::Always),
    (Section::Keyspace, "Keyspace", Inclusion::Always),
];

/// INFO with these sections. Without any, the default ones are shown.
pub async fn execute(node: &Node, requested: &[String]) -> Frame {
    let mut text = String::new();
    for (section, title, inclusion) in SECTIONS {
        if !wants(requested, title, inclusion) {
            continue;
        }
        if !text.is_empty() {
            text.push_str("\r\n");
        }
        let _ = write!(text, "# {title}\r\n");
        for (name, value) in lines_of(node, section).await {
            let _ = write!(text, "{name}:{value}\r\n");
        }
    }
    Frame::Verbatim(Bytes::from(text))
}

fn wants(requested: &[String], title: &str, inclusion: Inclusion) -> bool {
    let is_default = inclusion == Inclusion::Always;
    if requested.is_empty() {
        return is_default;
    }
    requested.iter().any(|name| match name.as_str() {
        "default" => is_default,
        "all" | "everything" => true,
        name => name.eq_ignore_ascii_case(title),
    })
}

async fn lines_of(node: &Node, section: Section) -> Lines {
    match section {
        Section::Server => process::server(&node.config, &node.lifetime, &node.cluster),
        Section::Clients => process::clients(&node.config, &node.clients, &node.cluster, &node.shards.host),
        Section::Memory => process::memory(node),
        Section::Persistence => process::persistence(&node.cluster, &node.saves),
        Section::History => process::history(&node.config, &node.cluster, &node.disk.storage()),
        Section::Stats => {
            let counters = node.shards.clients.counters();
            commands::stats(
                &node.telemetry,
                &node.clients,
                node.pubsub.subscribers(),
                &node.access.log,
                counters,
            )
        }
        Section::Replication => cluster::replication(&node.lifetime, &node.cluster),
        Section::Cpu => process::cpu(),
        Section::CommandStats => commands::command_stats(&node.telemetry.stats),
        Section::ErrorStats => commands::error_stats(&node.telemetry.stats),
        Section::LatencyStats => commands::latency_stats(&node.telemetry.stats),
        Section::Cluster => cluster::health(node.config.redis_mode, node.health.summary()),
        Section::Time => cluster::time(&node.health.times_ahead().await),
        Section::Keyspace => {
            cluster::keyspace(&node.shards, node.config.redis_version.0, node.cluster.topology().version())
                .await
        }
        // There are no modules.
        Section::Modules => Vec::new(),
    }
}

fn lines<const N: usize>(pairs: [(&str, String); N]) -> Lines {
    pairs.into_iter().map(|(name, value)| (name.to_owned(), value)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn section_groups_match_redis() {
        let titles = |requested: &[&str]| -> Vec<&'static str> {
            let requested: Vec<String> = requested.iter().map(|name| (*name).to_owned()).collect();
            let wanted =
                SECTIONS.into_iter().filter(|(_, title, inclusion)| wants(&requested, title, *inclusion));
            wanted.map(|(_, title, _)| title).collect()
        };
        assert_eq!(titles(&["cpu", "server", "nope"]), ["Server", "CPU"]);
        assert_eq!(titles(&[]), titles(&["default"]));
        assert!(!titles(&[]).contains(&"Commandstats") && titles(&[]).contains(&"Modules"));
        assert_eq!(titles(&["all"]).len(), SECTIONS.len());
        assert_eq!(titles(&["everything"]), titles(&["all"]));
    }
}
