//! Copies streams with an idempotent id to another shard while faults are injected. In the end, each copy that was acknowledged
//! must recognise a repetition of the XADD.

use std::time::Duration;

use anyhow::Result;
use rivermark_tests::Reply as Wire;
use rivermark_workload::{Connection, Nodes};
use tokio::time::sleep;

use crate::clients::{SimulatedNodes, connect};
use crate::cluster::ClusterSpec;
use crate::final_checks::ask;
use crate::trials::hash_tag;

const PAUSE: Duration = Duration::from_millis(1_500);
const COPIES_MAX: u64 = 15;

/// A copy, and the id that its source gave to the idempotent XADD.
pub struct CopiedStream {
    key: String,
    id: Wire,
}

fn idempotent_add(key: &str) -> [&str; 8] {
    ["XADD", key, "IDMP", "producer", "1", "*", "field", "value"]
}

/// Returns the copies that were acknowledged.
pub async fn copy_streams(spec: ClusterSpec, is_over: impl Fn() -> bool) -> Vec<CopiedStream> {
    let mut copies = Vec::new();
    for number in (0..COPIES_MAX).take_while(|_| !is_over()) {
        if let Some(mut connection) = SimulatedNodes(spec.nodes).connect_any(number).await {
            let source = format!("{}source{number}", hash_tag(0, spec.tags()));
            let key = format!("{}copy{number}", hash_tag(spec.tags() - 1, spec.tags()));
            copies.extend(copy(&mut connection, &source, key).await.ok());
        }
        sleep(PAUSE).await;
    }
    copies
}

async fn copy(connection: &mut Connection, source: &str, key: String) -> Result<CopiedStream> {
    ask(connection, &["XADD", source, "*", "field", "value"]).await?;
    // Longer than a run, whatever the clocks do.
    ask(connection, &["XCFGSET", source, "IDMP-DURATION", "86400"]).await?;
    let id = ask(connection, &idempotent_add(source)).await?;
    ask(connection, &["COPY", source, &key]).await?;
    Ok(CopiedStream { key, id })
}

/// Returns a finding for each copy that adds the entry again.
///
/// # Errors
/// If the cluster does not serve.
pub async fn check(copies: &[CopiedStream]) -> Result<Vec<String>> {
    let mut connection = connect(1).await?;
    let mut findings = Vec::new();
    for CopiedStream { key, id } in copies {
        let repeated = ask(&mut connection, &idempotent_add(key)).await?;
        if repeated != *id {
            findings
                .push(format!("{key} has lost the idempotent id of {id:?}: a repetition got {repeated:?}"));
        }
    }
    Ok(findings)
}
