//! `rivermark chaos`: runs a program against a cluster that fails, and checks both. Start reading at [`run::run`].
//!
//! ```text
//! program ─▶ proxy ─▶ node ─▶ proxy ─▶ node      `schedule` chooses faults, `cluster` injects them
//!              └─▶ recording ─▶ verdict ─▶ report
//! ```
//!
//! Clients and nodes reach a node only through `proxy`, so no fault needs root. Everything from `recording` on is a
//! function of values. All tasks share one thread, because the kernel ties child processes to the thread that started them.

// These macros panic at a closed pipe: use `rivermark_output`.
#![cfg_attr(not(test), deny(clippy::print_stdout, clippy::print_stderr))]

mod arguments;
mod clock;
mod cluster;
mod control;
mod fault;
mod load;
mod payload;
mod process_groups;
mod program;
mod proxy;
mod recording;
mod report;
mod run;
mod schedule;
mod supervisor;
mod verdict;

use std::process::ExitCode;

use rivermark_output::{say_err, with_causes};
use tokio::task::LocalSet;

pub use arguments::ChaosArguments;
pub use cluster::disk;
pub use cluster::status::{Leaders, all_vote, poll_leaders, wait_until_recovered};
pub use fault::FaultSpan;
pub use recording::Record;
pub use report::{Report, RunSummary};
pub use verdict::BrokerVerdict;

/// The exit code of a run that has no verdict.
const COULD_NOT_RUN: u8 = 2;

/// Runs the subcommand, and prints its errors.
pub fn run(arguments: &ChaosArguments) -> ExitCode {
    if let Some(group) = arguments.watchdog {
        program::watchdog(group);
        return ExitCode::SUCCESS;
    }
    let work = async {
        match &arguments.control {
            Some(request) => control::send(arguments.port, request).await,
            None => run::run(arguments).await,
        }
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let code = runtime.map_err(Into::into).and_then(|runtime| LocalSet::new().block_on(&runtime, work));
    ExitCode::from(code.unwrap_or_else(|error| {
        say_err!("rivermark: {}", with_causes(&*error));
        COULD_NOT_RUN
    }))
}
