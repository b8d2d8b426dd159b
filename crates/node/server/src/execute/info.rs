//! INFO: what clients and tools look for, under the names that Redis uses.
//!
//! Every line is true of this server. Lines for which it has no value are left out.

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
enum Shown {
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
    Stats,
    Replication,
    Cpu,
    Modules,
    CommandStats,
    ErrorStats,
    LatencyStats,
    Cluster,
    Keyspace,
}

/// The sections in the order of Redis, each with its title and the forms that show it. Clients ask for a section by its title, in
/// any case.
const SECTIONS: [(Section, &str, Shown); 13] = [
    (Section::Server, "Server", Shown::Always),
    (Section::Clients, "Clients", Shown::Always),
    (Section::Memory, "Memory", Shown::Always),
    (Section::Persistence, "Persistence", Shown::Always),
    (Section::Stats, "Stats", Shown::Always),
    (Section::Replication, "Replication", Shown::Always),
    (Section::Cpu, "CPU", Shown::Always),
    (Section::Modules, "Modules", Shown::Always),
    (Section::CommandStats, "Commandstats", Shown::InAll),
    (Section::ErrorStats, "Errorstats", Shown::Always),
    (Section::LatencyStats, "Latencystats", Shown::InAll),
    (Section::Cluster, "Cluster", Shown::Always),
    (Section::Keyspace, "Keyspace", Shown::Always),
];

/// INFO with these sections. Without any, the default ones are shown.
pub async fn execute(node: &Node, asked: &[String]) -> Frame {
    let mut text = String::new();
    for (section, title, shown) in SECTIONS {
        if !wants(asked, title, shown) {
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

fn wants(asked: &[String], title: &str, shown: Shown) -> bool {
    let is_default = shown == Shown::Always;
    if asked.is_empty() {
        return is_default;
    }
    asked.iter().any(|name| match name.as_str() {
        "default" => is_default,
        "all" | "everything" => true,
        name => name.eq_ignore_ascii_case(title),
    })
}

async fn lines_of(node: &Node, section: Section) -> Lines {
    match section {
        Section::Server => process::server(&node.config, &node.lifetime, &node.cluster),
        Section::Clients => process::clients(&node.config, &node.clients, &node.cluster, &node.shards.host),
        Section::Memory => process::memory(&node.config, &node.clients, node.memory.stored_bytes()),
        Section::Persistence => process::persistence(&node.cluster, &node.saves),
        Section::Stats => {
            let counters = node.shards.clients.counters();
            commands::stats(&node.telemetry, &node.clients, &node.access.log, counters)
        }
        Section::Replication => cluster::replication(&node.lifetime, &node.cluster),
        Section::Cpu => process::cpu(),
        Section::CommandStats => commands::command_stats(&node.telemetry.stats),
        Section::ErrorStats => commands::error_stats(&node.telemetry.stats),
        Section::LatencyStats => commands::latency_stats(&node.telemetry.stats),
        Section::Cluster => cluster::health(&node.lookout.health),
        Section::Keyspace => cluster::keyspace(&node.shards, node.config.redis_version.0).await,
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
    fn groups_of_sections_are_those_of_the_reference() {
        let shown = |asked: &[&str]| -> Vec<&'static str> {
            let asked: Vec<String> = asked.iter().map(|name| (*name).to_owned()).collect();
            let wanted = SECTIONS.into_iter().filter(|(_, title, shown)| wants(&asked, title, *shown));
            wanted.map(|(_, title, _)| title).collect()
        };
        assert_eq!(shown(&["cpu", "server", "nope"]), ["Server", "CPU"]);
        assert_eq!(shown(&[]), shown(&["default"]));
        assert!(!shown(&[]).contains(&"Commandstats") && shown(&[]).contains(&"Modules"));
        assert_eq!(shown(&["all"]).len(), SECTIONS.len());
        assert_eq!(shown(&["everything"]), shown(&["all"]));
    }
}
