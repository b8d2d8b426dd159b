//! Creates users that are limited to one database while faults are injected. In the end, every node must enforce the limit of
//! each user whose creation was acknowledged.

use std::time::Duration;

use anyhow::Result;
use rivermark_workload::Nodes;
use tokio::time::sleep;

use crate::clients::{SimulatedNodes, connect};

const PAUSE: Duration = Duration::from_millis(1_500);
const DATABASES: std::ops::RangeInclusive<u64> = 1..=15;

/// The user `dbN` may use database N only.
fn name(database: u64) -> String {
    format!("db{database}")
}

/// Returns the databases whose users were acknowledged.
pub async fn create(nodes: u64, is_over: impl Fn() -> bool) -> Vec<u64> {
    let mut acknowledged = Vec::new();
    for database in DATABASES.take_while(|_| !is_over()) {
        let user = name(database);
        let limit = format!("db={database}");
        let set_user = ["ACL", "SETUSER", &user, "on", ">password", "~*", "+@all", &limit];
        if let Some(mut connection) = SimulatedNodes(nodes).connect_any(database).await
            && connection.command(&set_user).await.is_ok_and(|reply| !reply.is_error())
        {
            acknowledged.push(database);
        }
        sleep(PAUSE).await;
    }
    acknowledged
}

/// Returns a finding for each node and user for which the limit does not hold.
///
/// # Errors
/// If the cluster does not serve.
pub async fn check(nodes: u64, acknowledged: &[u64]) -> Result<Vec<String>> {
    let mut findings = Vec::new();
    for node in 1..=nodes {
        let mut connection = connect(node).await?;
        for database in acknowledged {
            let replies = [
                connection.command(&["AUTH", &name(*database), "password"]).await?,
                connection.command(&["SELECT", &database.to_string()]).await?,
                connection.command(&["SELECT", "0"]).await?,
            ];
            if replies.each_ref().map(|reply| reply.is_error()) != [false, false, true] {
                findings.push(format!(
                    "node {node}: AUTH of {}, SELECT of its database and SELECT 0 got {replies:?}",
                    name(*database)
                ));
            }
        }
    }
    Ok(findings)
}
