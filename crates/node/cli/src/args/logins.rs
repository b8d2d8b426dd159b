//! The arguments of `rivermark logins`.

use clap::{Args, Subcommand, ValueEnum};
use rivermark_cluster::logins::{LOGIN_NAME_BYTES_MAX, is_valid_name};
use rivermark_input::ConnectionArguments;

pub const EXAMPLES: &str = "\
Examples:
  rivermark logins set nightly --role backup > nightly.password
  rivermark backup --password-file nightly.password sunday.backup
  rivermark logins delete nightly";

#[derive(Debug, Subcommand)]
pub enum LoginsCommand {
    /// List the logins and their roles
    List {
        /// Print JSON
        #[arg(long)]
        json: bool,
        #[command(flatten)]
        connection: ConnectionArguments,
    },
    /// Create a login or replace its role and password, and print the new password
    Set {
        /// What the login may do
        #[arg(long)]
        role: Role,
        #[command(flatten)]
        login: LoginArguments,
    },
    /// Revoke a login, and close its connections
    Delete(LoginArguments),
}

#[derive(Debug, Args)]
pub struct LoginArguments {
    /// The name of the login in the audit log
    #[arg(value_parser = name)]
    pub name: String,
    #[command(flatten)]
    pub connection: ConnectionArguments,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum Role {
    /// Run `backup`, also as an archiver
    Backup,
    /// Run the `cluster` subcommands, except `recover`
    Operator,
}

fn name(text: &str) -> Result<String, String> {
    if is_valid_name(text) {
        Ok(text.to_owned())
    } else {
        Err(format!("a name has 1 to {LOGIN_NAME_BYTES_MAX} bytes, and no white space"))
    }
}
