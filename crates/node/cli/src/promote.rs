//! `rivermark promote`.

use std::process::ExitCode;

use anyhow::{Context, bail, ensure};
use clap::Args;
use rivermark_import::TEMPORARY_SUFFIX;
use rivermark_input::ConnectionArguments;
use rivermark_inspect::{CommandReply, ListRequest, Listing, StreamColumn, StreamRow, Text};
use rivermark_output::result::{self, json};
use rivermark_output::{human, say, say_err};

use crate::change::send;
use crate::client::{Client, Failure, ReadEndpoint};
use crate::inspect::{Verdict, with_client};

#[derive(Debug, Args)]
pub struct PromoteArguments {
    /// Promote even if the copy is incomplete, or the standby's time is ahead
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    connection: ConnectionArguments,
}

pub fn run(arguments: &PromoteArguments, read_endpoint: ReadEndpoint) -> ExitCode {
    with_client(&arguments.connection, read_endpoint, async |client| {
        let words = ["XSTANDBY", "PROMOTE"].into_iter().chain(arguments.force.then_some("FORCE"));
        let complete_at = match send(client, 0, words.map(Text::of).collect()).await {
            Err(error) if matches!(error.downcast_ref(), Some(Failure::Unavailable(_))) => {
                return Err(error.context("the promotion may be unfinished, so run this command again"));
            }
            reply => reply?.count(),
        };
        say!("The cluster is promoted: it accepts writes, and its queues are resumed.");
        result::record(json!({ "complete_at_ms": (complete_at > 0).then_some(complete_at) }));
        if complete_at == 0 {
            say!("The copy was incomplete, so data of any age may be missing.");
        } else {
            say!(
                "It has every write that the source acknowledged before {} UTC ({complete_at} ms), \
                 except to keys that the follower's --match, --exclude or --db left out. Those are missing or out of date.",
                human::utc(complete_at)
            );
            if let Err(error) = report_copy_by_key(client).await {
                say_err!(
                    "rivermark: warning: cannot find out whether the copy is one instant of the source. To learn that, run this \
                     command again once the nodes run this release, as a user who may run XSTANDBY INFO. The node said: {error:#}"
                );
            }
        }
        say!(
            "Keep all programs away from the old site. When it is back, run `rivermark import --standby --resync` towards it."
        );
        if let Err(error) = report_temporary_names(client).await {
            say_err!(
                "rivermark: warning: cannot look for streams whose names end in {TEMPORARY_SUFFIX}: {error:#}"
            );
        }
        Ok(Verdict::Done)
    })
}

/// Warns of a copy that was made key by key. It asks after the promotion, because a follower can switch to points until then.
async fn report_copy_by_key(client: &Client) -> anyhow::Result<()> {
    let command = ["XSTANDBY", "INFO"].map(Text::of).into();
    let CommandReply::Numbers(info) = send(client, 0, command).await? else {
        bail!("the node's reply has no fields")
    };
    let is_copied_by_key = *info.get("copied-by-key").context("the node does not say")? != 0;
    result::record(json!({ "is_one_instant": !is_copied_by_key }));
    if is_copied_by_key {
        say!(
            "The copy was made key by key, so it is not one instant of the source: some keys are from later than that time. A transaction \
             can be partial, and a job that was being moved between keys can be in both or in neither. Check the data that spans several \
             keys before you start your programs."
        );
    }
    Ok(())
}

async fn report_temporary_names(client: &Client) -> anyhow::Result<()> {
    let pattern = Some(Text::of(format!("*{TEMPORARY_SUFFIX}")));
    let request: ListRequest<StreamColumn> = ListRequest { pattern, ..ListRequest::default() };
    let listing: Listing<StreamRow> = client.ask(&request.path()).await?;
    result::record(json!({ "temporary_names": listing.matched }));
    if listing.matched > 0 {
        say!(
            "The follower was interrupted while streams swapped names. Replace these temporary names with RENAMENX:"
        );
    }
    for row in &listing.rows {
        say!("  {} in database {}", row.stream, row.db);
    }
    let unlisted = listing.matched.saturating_sub(listing.rows.len() as u64);
    if unlisted > 0 {
        say!("  and {} more", human::count(unlisted));
    }
    ensure!(listing.gaps.is_empty(), "a shard has not answered");
    Ok(())
}
