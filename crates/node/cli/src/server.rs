//! `rivermark server`: prepares the process, and runs a node in it.

use std::process::ExitCode;

use anyhow::Context;
use rivermark_config::{Config, logs};
use rivermark_control::startup::start;
use rivermark_output::{say, say_err};
use rivermark_server::process::disk::{self, WaitOutcome};
use rivermark_server::process::open_files;
use rivermark_types::limits::DISK_FREE_BYTES_MIN;
use rivermark_types::versions::PREVIOUS_RELEASE;
use rustix::process::{Pid, Signal, getppid, set_parent_process_death_signal};

use crate::args::ServerArguments;
use crate::process::runtime::{on_one_thread, runtime};
use crate::process::{freed_memory, redis_directory};

/// Operators select the lines of a node with the filter `rivermark_server`.
const LOG_TARGET: &str = "rivermark_server::program";

pub fn run(arguments: &ServerArguments) -> anyhow::Result<ExitCode> {
    if let Some(parent) = arguments.parent_pid {
        exit_with_parent(parent)?;
    }
    let config = Config::load(arguments.config.as_deref(), &arguments.settings.0)?;
    config.check_rpc_port()?;
    if arguments.check {
        if config.admits_by_user() {
            say_err!(
                "note: there is no cluster secret, so the RPC port admits only named logins, the node's own user and root. If \
                 nodes or tools run as other users, add a secret under {PREVIOUS_RELEASE} before you upgrade"
            );
        }
        if config.is_open_to_all() {
            say_err!(
                "warning: the RPC port admits everybody, because of rpc-trusted-network or cluster-secret-optional"
            );
        }
        for variable in Config::unknown_variables() {
            say_err!("warning: {variable} matches no setting");
        }
        say!("the settings are valid");
        return Ok(ExitCode::SUCCESS);
    }
    logs::install(&config);
    redis_directory::refuse(&config.data_dir)?;
    open_files::raise_limit(&config)?;
    let data_dir = config.data_dir.clone();
    if arguments.await_disk_room && disk::is_full(&data_dir) {
        tracing::error!(target: LOG_TARGET, folder = %data_dir.display(), "the disk is full: waiting for {} MiB of free space before starting the node", DISK_FREE_BYTES_MIN >> 20);
        if on_one_thread(disk::wait(&data_dir))?? == WaitOutcome::Stopped {
            return Ok(ExitCode::SUCCESS);
        }
    }
    freed_memory::spawn_release_thread().context("cannot start the memory release thread")?;
    let runtime = runtime(config.io_threads)?;
    let ended = runtime.block_on(start::run(config));
    // Tasks of connections that outlasted the shutdown timeout must not keep the process alive.
    runtime.shutdown_background();
    match ended {
        Err(error) if disk::is_full(&data_dir) => {
            tracing::error!(target: LOG_TARGET, reason = rivermark_output::with_causes(&*error), "the node stopped with a full disk; restarting");
            Err(disk::reexec_and_wait())
        }
        ended => ended.map(|()| ExitCode::SUCCESS),
    }
}

/// Ends this process when its parent ends, for whatever reason.
fn exit_with_parent(parent: i32) -> anyhow::Result<()> {
    set_parent_process_death_signal(Some(Signal::TERM)).context("cannot set the parent death signal")?;
    if getppid().map(Pid::as_raw_nonzero).is_none_or(|actual| actual.get() != parent) {
        anyhow::bail!("the parent process has already exited");
    }
    Ok(())
}
