//! Runs the `rivermark` program.
//!
//! This is part of the library so that every future is polled here. An async function is compiled where it is
//! polled, so a binary that polled them would compile most of this crate a second time.

mod allocator;
mod freed_memory;
#[cfg(all(target_env = "gnu", target_feature = "crt-static"))]
mod name_service;
mod redis_folder;

use std::process::ExitCode;

use anyhow::Context;
use rivermark_import::ImportArguments;
use rivermark_output::remark;
use rustix::process::{Pid, Signal, getppid, set_parent_process_death_signal};

use crate::args::{Action, Arguments, ClusterAction, ServerArguments};
use crate::config::Config;
use crate::disk_room::{self, Waited};
use crate::health::Health;
use crate::{admin, dev, hangup, logs, lost_writes, make_secret, manual, open_files, operate, start};

pub use allocator::Allocator;

pub fn run() -> ExitCode {
    // Even parsing the arguments takes a while. Other subcommands should end when their terminal closes.
    if std::env::args_os().nth(1).is_some_and(|subcommand| subcommand == "server") {
        hangup::ignore();
    }
    let performed =
        perform(Arguments::of_process().action).and_then(|code| match rivermark_output::failure() {
            Some(error) if code == ExitCode::SUCCESS => {
                anyhow::bail!("the output could not be written: {error}")
            }
            _ => Ok(code),
        });
    match performed {
        Ok(code) => code,
        Err(error) => {
            remark!("rivermark: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn perform(action: Action) -> anyhow::Result<ExitCode> {
    #[cfg(all(target_env = "gnu", target_feature = "crt-static"))]
    name_service::use_built_in_sources()?;
    match action {
        Action::Dev(arguments) => {
            redis_folder::refuse(&arguments.data_dir)?;
            // There is only one thread, because the kernel ties child processes to the thread that started them.
            on_one_thread(dev::run(arguments))?
        }
        Action::Server(arguments) => serve(&arguments),
        Action::Look(look) => Ok(rivermark_terminal::run(&look, admin::endpoint)),
        Action::Bench(arguments) => {
            // The load generator should take as little processor time as possible from the servers that it measures.
            runtime(1)?.block_on(rivermark_bench::run(&arguments))?;
            Ok(ExitCode::SUCCESS)
        }
        Action::Doctor(arguments) => {
            let is_sound = on_one_thread(admin::doctor(&arguments))??;
            Ok(if is_sound { ExitCode::SUCCESS } else { ExitCode::FAILURE })
        }
        Action::Health(arguments) => {
            on_one_thread(admin::health(&arguments))??;
            Ok(ExitCode::SUCCESS)
        }
        Action::Cluster { action: ClusterAction::Operate(arguments) } => {
            on_one_thread(operate::run(&arguments))??;
            Ok(ExitCode::SUCCESS)
        }
        Action::Cluster { action: ClusterAction::Status(arguments) } => {
            let health = match on_one_thread(admin::status(&arguments))? {
                // For a script, a cluster that cannot be asked is down. The usual code for errors would mean "degraded".
                Err(error) if arguments.exit_code => {
                    remark!("rivermark: {error:#}");
                    Health::Down
                }
                health => health?,
            };
            Ok(match health {
                Health::Degraded if arguments.exit_code => ExitCode::from(1),
                Health::Down if arguments.exit_code => ExitCode::from(2),
                _ => ExitCode::SUCCESS,
            })
        }
        Action::Backup(arguments) => {
            on_one_thread(operate::backup::backup(&arguments))?.map(|()| ExitCode::SUCCESS)
        }
        Action::Restore(arguments) => {
            on_one_thread(operate::backup::restore(&arguments))?.map(|()| ExitCode::SUCCESS)
        }
        Action::LostWrites { file } => lost_writes::print(&file).map(|()| ExitCode::SUCCESS),
        Action::Import(arguments) => import(*arguments),
        Action::Fork { name, directories } => {
            crate::fork::run(&name, &directories)?;
            Ok(ExitCode::SUCCESS)
        }
        Action::Secret { file } => {
            make_secret::run(file.as_deref())?;
            Ok(ExitCode::SUCCESS)
        }
        Action::Completions { shell } => {
            manual::print_completions(shell);
            Ok(ExitCode::SUCCESS)
        }
        Action::ManPages { folder } => {
            manual::write_pages(&folder)?;
            Ok(ExitCode::SUCCESS)
        }
    }
}

fn import(mut arguments: ImportArguments) -> anyhow::Result<ExitCode> {
    if let Some(node) = arguments.node_to_ask() {
        match on_one_thread(admin::client_url(&node))? {
            Ok(url) => arguments.to = Some(url),
            // The usual code for errors would mean that both sides differ.
            Err(error) => {
                remark!("rivermark: {error:#}");
                return Ok(ExitCode::from(2));
            }
        }
    }
    Ok(rivermark_import::run(&arguments))
}

fn on_one_thread<T>(work: impl Future<Output = T>) -> std::io::Result<T> {
    Ok(tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(work))
}

fn serve(arguments: &ServerArguments) -> anyhow::Result<ExitCode> {
    if let Some(parent) = arguments.parent_pid {
        end_with(parent)?;
    }
    let config = Config::load(arguments.config.as_deref(), &arguments.settings.0)?;
    logs::install(&config);
    redis_folder::refuse(&config.data_dir)?;
    open_files::make_room(&config)?;
    let data_dir = config.data_dir.clone();
    if arguments.await_disk_room && disk_room::is_missing(&data_dir) {
        tracing::error!(folder = %data_dir.display(), "the disk is full: the node waits for room");
        if on_one_thread(disk_room::wait(&data_dir))?? == Waited::Stopped {
            return Ok(ExitCode::SUCCESS);
        }
    }
    freed_memory::keep_returning().context("starting a thread")?;
    let runtime = runtime(config.io_threads)?;
    let ended = runtime.block_on(start::run(config));
    // Tasks of connections that were cut off must not keep the process alive.
    runtime.shutdown_background();
    match ended {
        Err(error) if disk_room::is_missing(&data_dir) => {
            tracing::error!(reason = format!("{error:#}"), "the node stopped");
            Err(disk_room::start_anew())
        }
        ended => ended.map(|()| ExitCode::SUCCESS),
    }
}

/// The runtime of a node. A single thread has no others to wake, finds more work in each turn, and needs
/// nothing that lets threads share work.
fn runtime(threads: usize) -> std::io::Result<tokio::runtime::Runtime> {
    let threads = match threads {
        0 => std::thread::available_parallelism()?.get(),
        threads => threads,
    };
    let mut builder = match threads {
        1 => tokio::runtime::Builder::new_current_thread(),
        _ => tokio::runtime::Builder::new_multi_thread(),
    };
    // A single-threaded runtime ignores the number of threads.
    builder.worker_threads(threads).enable_all().build()
}

/// Ends this process when its parent ends, for whatever reason.
fn end_with(parent: i32) -> anyhow::Result<()> {
    set_parent_process_death_signal(Some(Signal::TERM)).context("asking to end with the parent")?;
    if getppid().map(Pid::as_raw_nonzero).is_none_or(|actual| actual.get() != parent) {
        anyhow::bail!("the process that started this one is gone");
    }
    Ok(())
}
