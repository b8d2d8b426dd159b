//! Says what a change removes or fails to match before it is made, and asks if a person is there.

use rivermark_inspect::policy::{PolicyChange, Removal, RemovalRequest, TrialRequest, TrialWarning};

use crate::client::Client;
use crate::consent::ask;

pub async fn to_retention(client: &Client, change: &PolicyChange, is_given: bool) -> anyhow::Result<()> {
    if RemovalRequest::of(change).is_none() {
        return Ok(());
    }
    match client.ask::<Removal>(&change.path().replacen("/set?", "/preview?", 1)).await {
        Ok(removal) if removal.needs_consent() => ask(&format!("this removes {}", removal.show()), is_given),
        Ok(_) => Ok(()),
        Err(error) => {
            // If the node or the login is at fault, that is the error.
            client.probe().await?;
            ask(&format!("cannot count the entries that this removes: {error:#}"), is_given)
        }
    }
}

pub async fn to_selection(client: &Client, change: &PolicyChange, is_given: bool) -> anyhow::Result<()> {
    for warning in trial(client, TrialRequest::of(change)).await {
        ask(&warning.message, is_given || !warning.is_likely_mistake)?;
    }
    Ok(())
}

/// There are no warnings if the user may not read entries.
pub async fn trial(client: &Client, request: Option<TrialRequest>) -> Vec<TrialWarning> {
    let Some(request) = request else { return Vec::new() };
    client.ask(&request.path()).await.unwrap_or_default()
}
