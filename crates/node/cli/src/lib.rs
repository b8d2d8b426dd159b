//! The command line and its subcommands. They are a library, so that cargo compiles them before its dependencies are optimised, and
//! so that tests can link them a second time, statically.
//!
//! Start at [`args`], which defines the command line, and at [`perform`], which calls the module of each subcommand. The node
//! itself is the crate `rivermark_server`; [`server`] only prepares the process for it.

// These macros panic at a closed pipe: use `rivermark_output`.
#![cfg_attr(not(test), deny(clippy::print_stdout, clippy::print_stderr))]

mod admin;
mod args;
mod backup;
mod change;
mod client;
mod clients;
mod consent;
mod context;
mod dev;
mod erase;
mod fork;
mod inspect;
mod logins;
mod lost_writes;
mod manual;
mod operate;
mod policy;
mod process;
mod promote;
mod result;
mod secret;
mod server;
mod table;
mod usage;
mod users;

use std::process::ExitCode;

use rivermark_import::ImportArguments;
use rivermark_inspect::status::Health;
use rivermark_output::{say_err, with_causes};
use rivermark_server::process::sighup;

use crate::args::{Action, Arguments, ClusterAction};
use crate::process::redis_directory;
use crate::process::runtime::{on_one_thread, runtime};

// The unit tests link an allocator that counts.
#[cfg(not(test))]
use rivermark_allocator as _;

/// Runs the process's command line. `is_static` says whether the C library is linked into the program.
pub fn run(is_static: bool) -> ExitCode {
    // Even parsing the arguments takes a while. Other subcommands should end when their terminal closes.
    if std::env::args_os().nth(1).is_some_and(|subcommand| subcommand == "server") {
        sighup::ignore();
    }
    let performed =
        perform(Arguments::from_env().action, is_static).and_then(|code| match rivermark_output::failure() {
            Some(error) if code == ExitCode::SUCCESS => {
                anyhow::bail!("cannot write the output: {error}")
            }
            _ => Ok(code),
        });
    match performed {
        Ok(code) => code,
        Err(error) => {
            say_err!("rivermark: {}", with_causes(&*error));
            ExitCode::FAILURE
        }
    }
}

fn perform(action: Action, is_static: bool) -> anyhow::Result<ExitCode> {
    #[cfg(target_env = "gnu")]
    is_static.then(process::name_service::use_built_in_sources).transpose()?;
    match action {
        Action::Dev(arguments) => {
            redis_directory::refuse(&arguments.data_dir)?;
            note_development_build("dev");
            // There is only one thread, because the kernel ties child processes to the thread that started them.
            on_one_thread(dev::run(arguments))?
        }
        Action::Server(arguments) => server::run(&arguments),
        Action::Chaos(arguments) => Ok(rivermark_chaos::run(&arguments)),
        Action::Inspect(look) => Ok(inspect::run(&look, admin::endpoint)),
        Action::Change(command) => Ok(change::run(&command, admin::endpoint)),
        Action::Users(command) => Ok(users::run(&command, admin::endpoint)),
        Action::Usage(access) => Ok(usage::show(&access, admin::endpoint)),
        Action::Limits(command) => Ok(usage::run_limits(&command, admin::endpoint)),
        Action::Clients(arguments) => Ok(clients::run(&arguments, admin::endpoint)),
        Action::Logins(command) => on_one_thread(logins::run(&command))?.map(|()| ExitCode::SUCCESS),
        Action::Context(command) => context::run(&command).map(|()| ExitCode::SUCCESS),
        Action::Policy(command) => Ok(policy::run(&command, admin::endpoint)),
        Action::DeadLetters(command) => Ok(policy::run_dead_letters(&command, admin::endpoint)),
        Action::Bench(arguments) => {
            note_development_build("bench");
            // The load generator should take as little CPU time as possible from the servers that it measures.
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
            result::report(arguments.target().output.format, || {
                on_one_thread(operate::run(&arguments))?.map(|()| ExitCode::SUCCESS)
            })
        }
        Action::Cluster { action: ClusterAction::Status(arguments) } => {
            let health = match on_one_thread(admin::status(&arguments))? {
                // For a script, a cluster that cannot be queried is down. The usual code for errors would mean
                // "degraded".
                Err(error) if arguments.exit_code => {
                    say_err!("rivermark: {error:#}");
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
        Action::Backup { arguments, output } => result::report(output.format, || {
            on_one_thread(backup::backup(&arguments))?.map(|()| ExitCode::SUCCESS)
        }),
        Action::Restore { arguments, output } => result::report(output.format, || {
            on_one_thread(backup::restore(&arguments))?.map(|()| ExitCode::SUCCESS)
        }),
        Action::EraseDeleted { target } => on_one_thread(erase::run(&target))?,
        Action::LostWrites { file } => lost_writes::print(&file).map(|()| ExitCode::SUCCESS),
        Action::Import { arguments, output } => result::report(output.format, || import(*arguments)),
        Action::Promote { arguments, output } => {
            result::report(output.format, || Ok(promote::run(&arguments, admin::endpoint)))
        }
        Action::Fork { name, directories } => fork::run(&name, &directories).map(|()| ExitCode::SUCCESS),
        Action::Secret { show: true, .. } => secret::show().map(|()| ExitCode::SUCCESS),
        Action::Secret { file, .. } => secret::run(file.as_deref()).map(|()| ExitCode::SUCCESS),
        Action::Completions { shell } => {
            manual::print_completions(shell);
            Ok(ExitCode::SUCCESS)
        }
        Action::ManPages { directory } => {
            manual::write_pages(&directory)?;
            Ok(ExitCode::SUCCESS)
        }
    }
}

/// Keeps users from judging the product's speed by the README's first build. The optimisation level cannot tell, because this crate
/// is unoptimised in the release build too.
fn note_development_build(subcommand: &str) {
    if cfg!(debug_assertions) {
        say_err!(
            "note: this development build is not optimised, and is several times slower than `cargo run --release -- {subcommand}`"
        );
    }
}

fn import(mut arguments: ImportArguments) -> anyhow::Result<ExitCode> {
    let has_context = arguments.to.is_none() && arguments.target_node().is_none() && context::applies()?;
    if let Some(node) = arguments.target_node().or_else(|| has_context.then(Default::default)) {
        match on_one_thread(admin::client_url(&node))? {
            Ok(url) => arguments.to = Some(url),
            // The usual code for errors would mean that both sides differ.
            Err(error) => {
                rivermark_output::result::fail(&format!("{error:#}"));
                return Ok(ExitCode::from(2));
            }
        }
    }
    Ok(rivermark_import::run(&arguments))
}
