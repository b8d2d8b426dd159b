//! `rivermark users list | set | delete`.

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context, bail, ensure};
use clap::{Args, Subcommand};
use rivermark_inspect::{Preview, Text, UserRow};
use rivermark_output::{say, say_err};

use crate::change::{Consent, send};
use crate::client::{Client, Failure, ReadEndpoint};
use crate::inspect::{Verdict, table, text, with_client};
use crate::policy::Access;
use crate::table::{ReportFormat, Table};

pub const EXAMPLES: &str = "\
Examples:
  rivermark users list
  rivermark users set billing 'on ~orders +@stream -@dangerous' --ask-password
  rivermark users set billing off
  rivermark users delete billing";

#[derive(Debug, Subcommand)]
pub enum UsersCommand {
    /// List the users with their permissions
    List(Access),
    /// Create a user, or apply rules to one
    Set(SetArguments),
    /// Delete a user, and close its connections
    Delete {
        /// Name of the user
        #[arg(value_parser = text())]
        name: Text,
        #[command(flatten)]
        consent: Consent,
        #[command(flatten)]
        access: Access,
    },
}

#[derive(Debug, Args)]
pub struct SetArguments {
    /// Name of the user
    #[arg(value_parser = text())]
    name: Text,
    /// Rules as for ACL SETUSER, in quotes
    rules: Vec<String>,
    /// Replace the user's passwords by one from a prompt
    #[arg(long, conflicts_with = "new_password_file")]
    ask_password: bool,
    /// Replace the user's passwords by the first line of this file
    #[arg(long, value_name = "FILE")]
    new_password_file: Option<PathBuf>,
    #[command(flatten)]
    access: Access,
}

pub fn run(command: &UsersCommand, read_endpoint: ReadEndpoint) -> ExitCode {
    let (UsersCommand::List(access)
    | UsersCommand::Set(SetArguments { access, .. })
    | UsersCommand::Delete { access, .. }) = command;
    with_client(&access.connection, read_endpoint, async |client| match command {
        UsersCommand::List(_) => print(&list(client).await?, access.format),
        UsersCommand::Set(arguments) => set(client, arguments).await,
        UsersCommand::Delete { name, consent, .. } => {
            let Some(user) = list(client).await?.into_iter().find(|user| user.name == *name) else {
                bail!(Failure::Missing(format!("there is no user `{name}`")));
            };
            let lines =
                vec![format!("This deletes the user {name} ({}), and closes its connections.", user.rules)];
            let preview = Preview { lines, command: vec![Text::of("ACL"), Text::of("DELUSER"), user.name] };
            consent.run(client, 0, &preview, access.format, |_| "deleted the user".to_owned()).await
        }
    })
}

async fn list(client: &Client) -> anyhow::Result<Vec<UserRow>> {
    client.ask("/v1/users").await
}

async fn set(client: &Client, arguments: &SetArguments) -> anyhow::Result<Verdict> {
    let mut command = vec![Text::of("ACL"), Text::of("SETUSER"), arguments.name.clone()];
    command.extend(arguments.rules.iter().flat_map(|rules| rules.split_whitespace()).map(Text::of));
    if let Some(password) = new_password(arguments)? {
        ensure!(!password.trim().is_empty(), "nothing was changed, because the new password is blank");
        command.extend(["resetpass", &format!(">{password}")].map(Text::of));
    }
    let is_new = list(client).await.is_ok_and(|users| users.iter().all(|user| user.name != arguments.name));
    send(client, 0, command).await?;
    if is_new {
        say_err!("rivermark: created the user `{}`, who did not exist before", arguments.name);
    }
    // The change may have ended this very login.
    let Ok(mut users) = list(client).await else {
        say_err!("rivermark: the change was made, but this login cannot list the users");
        return Ok(Verdict::Done);
    };
    users.retain(|user| user.name == arguments.name);
    print(&users, arguments.access.format)
}

fn new_password(arguments: &SetArguments) -> anyhow::Result<Option<String>> {
    if let Some(file) = &arguments.new_password_file {
        return rivermark_input::password::read_file("--new-password-file", file)
            .map(Some)
            .map_err(anyhow::Error::msg);
    }
    if !arguments.ask_password {
        return Ok(None);
    }
    let ask = |prompt| rpassword::prompt_password(prompt).context("cannot prompt: use --new-password-file");
    let password = ask("New password: ")?;
    ensure!(password == ask("Repeat it: ")?, "nothing was changed, because the passwords differ");
    Ok(Some(password))
}

fn print(users: &[UserRow], format: ReportFormat) -> anyhow::Result<Verdict> {
    let row = |user: &UserRow| {
        let login = match (user.is_enabled, user.needs_password) {
            (false, _) => "off",
            (true, true) => "password",
            (true, false) => "no password",
        };
        [user.name.to_string(), login.to_owned(), user.rules.to_string()]
    };
    match format {
        ReportFormat::Json => say!("{}", table::json(&users)?),
        ReportFormat::Table => {
            say!("{}", Table::new(["USER", "LOGIN", "RULES"], 3, users.iter().map(row)).for_stdout())
        }
    }
    Ok(Verdict::Done)
}
