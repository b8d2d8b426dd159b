//! Says what a change removes before it is made, and asks if a person is there.

use std::io::{IsTerminal, Write, stderr, stdin};

use rivermark_inspect::policy::{PolicyChange, Removal, RemovalRequest};
use rivermark_output::say_err;

use crate::client::Client;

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

/// A script gets only the warning.
pub fn ask(warning: &str, is_given: bool) -> anyhow::Result<()> {
    say_err!("rivermark: warning: {warning}");
    if is_given || !stdin().is_terminal() || !stderr().is_terminal() {
        return Ok(());
    }
    write!(stderr(), "Continue? [y/N] ")?;
    let mut answer = String::new();
    stdin().read_line(&mut answer)?;
    anyhow::ensure!(
        matches!(&*answer.trim().to_lowercase(), "y" | "yes"),
        "nothing was changed: answer y, or add --yes"
    );
    Ok(())
}
