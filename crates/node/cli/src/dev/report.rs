//! The output of `rivermark dev` once its nodes are ready: a table, or one line of JSON for scripts.

use std::path::PathBuf;

use rivermark_output::shell::quote;
use serde::{Deserialize, Serialize};

use crate::table::{ReportFormat, Table};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Report {
    /// Ordered by id.
    pub(super) nodes: Vec<NodeReport>,
    /// Only with `--router`.
    pub(super) router: Option<NodeReport>,
    /// The number of shards that own keys. `None` if the cluster did not tell.
    pub(super) shards: Option<usize>,
    /// The files that clients need for TLS. Only with `--tls`.
    pub(super) tls: Option<TlsReport>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct NodeReport {
    /// Counted from 1.
    pub(super) id: u64,
    pub(super) pid: u32,
    /// The address for clients.
    pub(super) resp_address: String,
    /// The address for clients that use TLS.
    pub(super) tls_address: Option<String>,
    /// The address for other nodes.
    pub(super) rpc_address: String,
    /// The address for operators.
    pub(super) http_address: String,
    pub(super) data_dir: PathBuf,
    /// The configuration file for `rivermark server --config`, which starts the node again.
    pub(super) config: PathBuf,
    pub(super) log: PathBuf,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct TlsReport {
    /// The CA that signed the certificates of the nodes.
    pub(super) authority: PathBuf,
    pub(super) certificate: PathBuf,
    pub(super) key: PathBuf,
}

impl Report {
    /// The text to print. A table ends with the line `ready`. With JSON, the single line itself signals readiness.
    pub(super) fn render(&self, format: ReportFormat) -> serde_json::Result<String> {
        match format {
            ReportFormat::Table => {
                let tls = self.redis_cli().map_or_else(String::new, |line| format!("\n{line}"));
                let console =
                    self.nodes.first().map(|node| format!("\nconsole: http://{}/", node.http_address));
                let shards = match self.shards {
                    None => String::new(),
                    Some(1) => "\nshards: 1".to_owned(),
                    Some(count) => {
                        format!("\nshards: {count} (job queues need `rivermark cluster reshard 1`)")
                    }
                };
                let router = self.router.as_ref().map(|it| format!("\nrouter: redis://{}", it.resp_address));
                let addresses = router.unwrap_or_default() + &console.unwrap_or_default();
                Ok(format!("{}{shards}{addresses}{tls}\nready", self.table()))
            }
            ReportFormat::Json => serde_json::to_string(self),
        }
    }

    fn redis_cli(&self) -> Option<String> {
        let tls = self.tls.as_ref()?;
        let (_, port) = self.nodes.first()?.tls_address.as_ref()?.rsplit_once(':')?;
        Some(format!(
            "redis-cli -p {port} --tls --cacert {} --cert {} --key {}",
            quote(&tls.authority),
            quote(&tls.certificate),
            quote(&tls.key)
        ))
    }

    fn table(&self) -> Table {
        let rows = self.nodes.iter().chain(&self.router).map(|node| {
            [
                node.id.to_string(),
                node.pid.to_string(),
                node.resp_address.clone(),
                node.rpc_address.clone(),
                node.http_address.clone(),
                node.data_dir.display().to_string(),
            ]
        });
        Table::new(["NODE", "PID", "RESP", "RPC", "HTTP", "DATA"], 6, rows)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report() -> Report {
        let node = |id: u64| NodeReport {
            id,
            pid: 4000 + id as u32,
            resp_address: format!("127.0.0.1:{}", 6378 + id),
            tls_address: None,
            rpc_address: format!("127.0.0.1:{}", 16378 + id),
            http_address: format!("127.0.0.1:{}", 8378 + id),
            data_dir: format!("/data/node-{id}").into(),
            config: format!("/data/node-{id}.toml").into(),
            log: format!("/data/node-{id}.log").into(),
        };
        Report { nodes: (1..=3).map(node).collect(), router: None, shards: Some(3), tls: None }
    }

    #[test]
    fn json_is_one_line_and_reads_back() {
        let line = report().render(ReportFormat::Json).expect("these paths are UTF-8");
        assert!(!line.contains('\n'));
        assert_eq!(serde_json::from_str::<Report>(&line).expect("it is JSON"), report());
    }

    #[test]
    fn a_table_ends_with_ready() {
        let text = report().render(ReportFormat::Table).expect("a table has no bounds");
        assert_eq!(text.lines().last(), Some("ready"));
        assert!(text.lines().any(|row| row.contains("4002") && row.contains("127.0.0.1:6380")), "{text}");
    }

    #[test]
    fn with_tls_the_table_shows_how_to_connect() {
        let mut report = report();
        report.nodes[0].tls_address = Some("127.0.0.1:7379".to_owned());
        report.tls = Some(TlsReport { authority: "ca".into(), certificate: "crt".into(), key: "key".into() });
        let text = report.render(ReportFormat::Table).expect("a table has no bounds");
        let line = text.lines().rev().nth(1).expect("a line before the last");
        assert_eq!(line, "redis-cli -p 7379 --tls --cacert ca --cert crt --key key");
    }
}
