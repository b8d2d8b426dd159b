//! `POST /v1/commands`: the changes that the command line makes. Each is checked like a command of a client.

use axum::body::{Body, to_bytes};
use rivermark_inspect::{COMMANDS_MAX, CommandReply, CommandsRequest, Failure, Text};
use rivermark_output::human;

use crate::backend::User;

const ALLOWED: [&str; 16] = [
    "XADD",
    "XREADGROUP",
    "XACK",
    "XTRIM",
    "XDEL",
    "DEL",
    "XGROUP CREATE",
    "XGROUP SETID",
    "XGROUP DESTROY",
    "XGROUP DELCONSUMER",
    "ACL SETUSER",
    "ACL DELUSER",
    "CLIENT KILL",
    "XLIMIT SET",
    "XSTANDBY INFO",
    "XSTANDBY PROMOTE",
];
const BODY_BYTES_MAX: usize = 64 << 20;

pub async fn run(user: &dyn User, body: Body) -> Result<Vec<CommandReply>, Failure> {
    let body = to_bytes(body, BODY_BYTES_MAX).await.map_err(|_| {
        format!(
            "the request is incomplete, or larger than {}: send large entries with a client",
            human::bytes(BODY_BYTES_MAX as u64)
        )
    })?;
    let CommandsRequest { db, commands, load } = serde_json::from_slice(&body).map_err(|_| {
        r#"the body must be JSON such as {"db": 0, "commands": [["XADD", "orders", "*", "item", "1"]]}"#
            .to_owned()
    })?;
    let is_batch = |command: &Vec<Text>| is(command, "XADD") && command.get(1) == commands[0].get(1);
    match &commands[..] {
        all if load.is_some() && (1..=COMMANDS_MAX).contains(&all.len()) && all.iter().all(is_batch) => {
            user.run_all(db, all, load).await
        }
        _ if load.is_some() => Err(format!("a load takes up to {COMMANDS_MAX} XADDs to one stream").into()),
        [only] if ALLOWED.iter().any(|name| is(only, name)) => Ok(vec![user.run(db, only).await?]),
        [_] => Err(format!("this route runs only {}", ALLOWED.join(", ")).into()),
        all if (2..=COMMANDS_MAX).contains(&all.len()) && all.iter().all(is_batch) => {
            user.run_all(db, all, None).await
        }
        _ => Err(format!("send one command, or up to {COMMANDS_MAX} XADDs to one stream").into()),
    }
}

fn is(command: &[Text], name: &str) -> bool {
    name.split(' ')
        .enumerate()
        .all(|(at, word)| command.get(at).is_some_and(|given| given.0.eq_ignore_ascii_case(word.as_bytes())))
}
