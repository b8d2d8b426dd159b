//! `rivermark promote`.

use std::process::ExitCode;

use anyhow::{Context, bail, ensure};
use clap::Args;
use rivermark_import::TEMPORARY_SUFFIX;
use rivermark_input::ConnectionArguments;
use rivermark_inspect::{CommandReply, ListRequest, Listing, StreamColumn, StreamRow, Text};
use rivermark_output::gaps::{Gap, Gaps};
use rivermark_output::result::{self, json};
use rivermark_output::{human, say};

use crate::change::send;
use crate::client::{Client, Failure, ReadEndpoint};
use crate::inspect::{Verdict, with_client};

#[derive(Debug, Args)]
pub struct PromoteArguments {
    /// Promote even if the copy is incomplete, or the standby's time is ahead
    #[arg(long)]
    force: bool,
    /// Exit with 0 although the copy is incomplete: incomplete-copy. --force does so too
    #[arg(long, value_name = "KINDS", value_delimiter = ',', value_parser = Gap::one_of(&[Gap::IncompleteCopy]))]
    accept: Vec<Gap>,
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
        let mut gaps = Gaps::default();
        gaps.accept(arguments.accept.iter().copied().chain(arguments.force.then_some(Gap::IncompleteCopy)));
        let mut is_one_instant = false;
        if complete_at == 0 {
            gaps.add(Gap::IncompleteCopy, || {
                "The copy was incomplete, so data of any age may be missing.".to_owned()
            });
        } else {
            say!(
                "It has every write that the source acknowledged before {} UTC ({complete_at} ms), \
                 except to keys that the follower's --match, --exclude or --db left out. Those are missing or out of date.",
                human::utc(complete_at)
            );
            match examine_copy(client, &mut gaps).await {
                Ok(is_copied_by_key) => is_one_instant = !is_copied_by_key,
                Err(error) => gaps.add(Gap::IncompleteCopy, || {
                    format!(
                        "cannot find out whether the copy is one instant of the source, or has half a restore. To learn that, run this \
                         command again as a user who may run XSTANDBY INFO. The node said: {error:#}"
                    )
                }),
            }
        }
        say!(
            "Keep all programs away from the old site. When it is back, run `rivermark import --standby --resync` towards it."
        );
        // Only a copy that was made key by key has such names.
        if let Err(error) = find_temporary_names(client, &mut gaps).await
            && !is_one_instant
        {
            gaps.add(Gap::IncompleteCopy, || {
                format!("cannot look for streams whose names end in {TEMPORARY_SUFFIX}: {error:#}")
            });
        }
        match gaps.conclude(|line| say!("{line}")) {
            Ok(()) => Ok(Verdict::Done),
            Err(incomplete) => {
                result::fail(&format!(
                    "the cluster is promoted, but has {incomplete}. To accept that, add --accept incomplete-copy"
                ));
                Ok(Verdict::Failed)
            }
        }
    })
}

/// Returns whether the copy was made key by key. That is no gap, because such a copy lacks only some of the last writes, but half a
/// restore is one. The function asks after the promotion, because a follower can commit points until then.
async fn examine_copy(client: &Client, gaps: &mut Gaps) -> anyhow::Result<bool> {
    let command = ["XSTANDBY", "INFO"].map(Text::of).into();
    let CommandReply::Numbers(info) = send(client, 0, command).await? else {
        bail!("the node's reply has no fields")
    };
    if info.get("source-restoring").is_some_and(|count| *count != 0) {
        gaps.add(Gap::IncompleteCopy, || {
            "A restore into the source was unfinished at that time, so its keys may be missing or incomplete."
                .to_owned()
        });
    }
    let is_copied_by_key = *info.get("copied-by-key").context("the node does not say")? != 0;
    result::record(json!({ "is_one_instant": !is_copied_by_key }));
    if is_copied_by_key {
        say!(
            "The copy was made key by key, so it is not one instant of the source: some keys are from later than that time. A transaction \
             can be partial, and a job that was being moved between keys can be in both or in neither. Check the data that spans several \
             keys before you start your programs."
        );
    }
    Ok(is_copied_by_key)
}

async fn find_temporary_names(client: &Client, gaps: &mut Gaps) -> anyhow::Result<()> {
    let pattern = Some(Text::of(format!("*{TEMPORARY_SUFFIX}")));
    let request: ListRequest<StreamColumn> = ListRequest { pattern, ..ListRequest::default() };
    let listing: Listing<StreamRow> = client.ask(&request.path()).await?;
    result::record(json!({ "temporary_names": listing.matched }));
    for row in &listing.rows {
        gaps.add(Gap::IncompleteCopy, || format!("{} in database {}", row.stream, row.db));
    }
    let unlisted = listing.matched.saturating_sub(listing.rows.len() as u64);
    if unlisted > 0 {
        gaps.add(Gap::IncompleteCopy, || format!("and {} more", human::count(unlisted)));
    }
    if listing.matched > 0 {
        gaps.advise(
            Gap::IncompleteCopy,
            "The follower was interrupted while streams swapped names. Replace these temporary names with RENAMENX.",
        );
    }
    ensure!(listing.gaps.is_empty(), "a shard has not answered");
    Ok(())
}
