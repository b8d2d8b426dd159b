//! `rivermark logins list | set | delete`.

use anyhow::ensure;
use rivermark_cluster::Command;
use rivermark_cluster::logins::{LoginRole, NamedLogin};
use rivermark_input::ConnectionArguments;
use rivermark_output::{say, say_err};
use rivermark_raft::AdminClient;
use rivermark_server::security::login::LoginKey;
use rivermark_types::versions;
use serde_json::json;

use crate::admin::endpoint;
use crate::args::logins::{LoginArguments, LoginsCommand, Role};
use crate::client::Client;
use crate::operate::rpc::{Needs, operator};
use crate::table::Table;

/// # Errors
/// The cluster cannot be reached with its secret, or refuses the change.
pub async fn run(command: &LoginsCommand) -> anyhow::Result<()> {
    match command {
        LoginsCommand::List { json, connection } => list(&connect(connection).await?, *json).await,
        LoginsCommand::Set { role, login } => {
            set(&connect(&login.connection).await?, &login.name, *role).await
        }
        LoginsCommand::Delete(LoginArguments { name, connection }) => {
            let operator = connect(connection).await?;
            let topology = operator.current_topology().await?;
            let exists = topology.logins().iter().any(|login| login.name == *name);
            ensure!(exists, "there is no login {name}: `rivermark logins list` shows them");
            operator.propose(&Command::RemoveLogin(name.clone())).await?;
            say!("the login {name} is revoked");
            Ok(())
        }
    }
}

async fn connect(connection: &ConnectionArguments) -> anyhow::Result<AdminClient> {
    operator(&Client::open(connection, endpoint).await?, connection, Needs::Secret).await
}

async fn list(operator: &AdminClient, is_json: bool) -> anyhow::Result<()> {
    let topology = operator.current_topology().await?;
    let rows = topology.logins().iter().map(|login| [login.name.clone(), login.role.to_string()]);
    if is_json {
        let logins = Vec::from_iter(rows.map(|[name, role]| json!({ "name": name, "role": role })));
        say!("{}", serde_json::to_string_pretty(&logins)?);
    } else if topology.logins().is_empty() {
        say!("there are no logins");
    } else {
        say!("{}", Table::new(["LOGIN", "ROLE"], 2, rows).for_stdout());
    }
    Ok(())
}

async fn set(operator: &AdminClient, name: &str, role: Role) -> anyhow::Result<()> {
    // A node of an earlier release could not even decode the command.
    let version = operator.topology().await?.version();
    ensure!(
        version >= versions::LOGINS,
        "logins need a finished upgrade: run `rivermark cluster finish-upgrade`"
    );
    let password = LoginKey::generate_password();
    let key = LoginKey::of(password.as_bytes()).expect("it has just been generated");
    let role = match role {
        Role::Backup => LoginRole::Backup,
        Role::Operator => LoginRole::Operator,
    };
    let login = NamedLogin { name: name.to_owned(), role, public_key: key.public_key().to_vec() };
    operator.propose(&Command::SetLogin(login)).await?;
    say!("{password}");
    say_err!(
        "the password of {name} is not shown again. Use it with --password-file or in RIVERMARK_PASSWORD"
    );
    Ok(())
}
