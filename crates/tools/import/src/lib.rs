//! `rivermark import` copies streams from a running Redis or an RDB file into Rivermark: docs/getting-started/migration.md.
//!
//! The import is an ordinary client of both sides, the *source* and the *target*, and only reads the source. It works
//! in passes. A pass compares each stream at the source with its copy at the target and writes the difference. The
//! first copy, resuming after an interruption and following are therefore the same code, and nothing is stored between
//! runs. docs/decisions/0028-an-import-trusts-one-history.md says why a pass may delete.
//!
//! Start reading at [`run`], then at `Mirror::update`, which brings one stream up to date. `values` does the same for `--values`.
//! `switch::standby` follows without end, for a second site.

#![cfg_attr(not(test), deny(clippy::print_stdout, clippy::print_stderr))]

mod arguments;
mod check;
mod databases;
mod discover;
mod dry_run;
mod endpoint;
mod entries;
mod fault;
mod groups;
mod inventory;
mod job;
mod mirror;
mod model;
mod paging;
mod plan;
mod progress;
mod queues;
mod read;
mod report;
mod server;
mod source;
mod switch;
mod tls;
mod transactions;
mod values;

use std::process::ExitCode;

use rivermark_output::result::{self, json};

pub use arguments::ImportArguments;
pub use model::TEMPORARY_SUFFIX;

use crate::job::Job;
use crate::report::Verdict;

/// Runs the command and prints its report or error. Exits with 0 if the target has all that is selected, 1 if it does not,
/// and 2 if the import did not finish.
pub fn run(arguments: &ImportArguments) -> ExitCode {
    let verdict = perform(arguments).unwrap_or_else(|error| {
        progress::fail(&format!("{error:#}"));
        Verdict::Unfinished
    });
    // These compare nothing, and their verdict is only an exit code.
    if !arguments.dry_run && !arguments.standby {
        result::record(json!({ "verdict": verdict.name() }));
    }
    ExitCode::from(verdict as u8)
}

fn perform(arguments: &ImportArguments) -> anyhow::Result<Verdict> {
    // The worker drives the connections and parses the replies, which is half of the work.
    tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?.block_on(async {
        let job = Job::open(arguments).await?;
        let work = async {
            discover::newer_source::warn(&job);
            job.with_retries(async || discover::missing_commands::warn(&job).await).await?;
            if arguments.check.is_none() && !arguments.dry_run {
                discover::check_target_time(&job).await?;
            }
            match arguments.check {
                Some(depth) => switch::check_only(&job, depth).await,
                None if arguments.dry_run => dry_run::run(&job).await,
                None if arguments.standby => switch::standby::run(&job).await,
                None if arguments.follow => switch::follow(&job).await,
                None => switch::copy_once(&job).await,
            }
        };
        let verdict = tokio::select! {
            verdict = Box::pin(work) => verdict,
            never = job.progress.show() => match never {},
            Ok(()) = tokio::signal::ctrl_c() => Err(anyhow::anyhow!("interrupted. {}", job::HOW_TO_RESUME)),
        };
        queues::suspension::note_remaining(&job);
        for line in job.saved.describe() {
            report::print(&line);
        }
        verdict
    })
}
