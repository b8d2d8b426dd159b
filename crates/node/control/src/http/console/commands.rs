//! Runs the commands of the console and the command line, once their permissions are checked.

use rivermark_commands::command::{LoadBatch, NewEntryId, Step, Transaction};
use rivermark_commands::{Command, Entries, Outcome};
use rivermark_inspect::{CommandReply, Entry, Failure, Id};
use rivermark_protocol::commands::CommandSpec;
use rivermark_protocol::commands::parsed::{AclCommand, NodeCommand};
use rivermark_protocol::{Frame, Parsed, ReplyError};
use rivermark_server::clients::access::Principal;
use rivermark_server::cluster::standby;
use rivermark_server::execute::{acl, blocking, exclusive, limits, queue};
use rivermark_server::node::Node;
use rivermark_types::versions;

pub(super) async fn run(
    node: &Node,
    caller: &Principal,
    spec: &CommandSpec,
    parsed: Parsed,
) -> Result<CommandReply, Failure> {
    let count = match parsed {
        Parsed::Command(command) => return reply(exclusive::write(node, command).await.map_err(failure)?),
        Parsed::ReadGroup(request) if request.block.is_none() && request.read.streams.len() == 1 => {
            return reply(blocking::attempt_read_group(&node.shards, request.read).await.map_err(failure)?);
        }
        Parsed::ReadGroup(_) => {
            return Err("over HTTP, XREADGROUP reads one stream and does not block".to_owned().into());
        }
        Parsed::Node(NodeCommand::Queue(request)) => queue::execute(node, request).await.map(number),
        Parsed::Node(NodeCommand::Limit(command)) => limits::execute(node, caller, command).await.map(number),
        Parsed::Node(NodeCommand::Standby(request)) => {
            match standby::execute(&node.cluster, &node.shards, &*node.health, *request, None).await {
                Ok(Frame::Map(fields)) => return Ok(numbers(fields)),
                other => other.map(number),
            }
        }
        Parsed::Node(NodeCommand::Acl(AclCommand::SetUser(change))) => {
            acl::change_user(node, &change).await.map(|()| 1)
        }
        Parsed::Node(NodeCommand::Acl(AclCommand::DeleteUsers(names))) => {
            acl::delete_users(&node.cluster, &names).await
        }
        _ => return Err(format!("the console cannot run {}", spec.name).into()),
    };
    Ok(CommandReply::Count(count.map_err(failure)?.unsigned_abs()))
}

fn number(frame: Frame) -> i64 {
    if let Frame::Integer(count) = frame { count } else { 0 }
}

fn numbers(fields: Vec<(Frame, Frame)>) -> CommandReply {
    let named_number = |field| match field {
        (Frame::Bulk(name), Frame::Integer(number)) => {
            Some((String::from_utf8_lossy(&name).into_owned(), number))
        }
        _ => None,
    };
    CommandReply::Numbers(fields.into_iter().filter_map(named_number).collect())
}

pub(super) async fn run_all(
    node: &Node,
    all: Vec<Parsed>,
    load: Option<LoadBatch>,
) -> Result<Vec<CommandReply>, Failure> {
    if load.is_some() && node.shards.version() < versions::LOADS {
        return Err(format!(
            "a load needs cluster version {}: run `rivermark cluster finish-upgrade`",
            versions::LOADS
        )
        .into());
    }
    let step = |parsed| match parsed {
        Parsed::Command(Command::XAdd(mut add)) if let Some(batch) = load => {
            let pair = add.id.idempotent_id().ok_or_else(|| "each XADD of a load needs IDMP".to_owned())?;
            add.id = NewEntryId::Loaded(Box::new((pair.clone(), batch)));
            Ok(Step::Command(Command::XAdd(add)))
        }
        Parsed::Command(command) => Ok(Step::Command(command)),
        _ => Err("only commands on a stream can run together".to_owned()),
    };
    let transaction =
        Transaction { watches: Vec::new(), steps: all.into_iter().map(step).collect::<Result<_, _>>()? };
    match exclusive::write(node, Command::Transaction(transaction)).await.map_err(failure)? {
        Outcome::Transaction(outcomes) => {
            let or_error = |outcome| {
                reply(outcome).unwrap_or_else(|failure| CommandReply::Error(failure.message().to_owned()))
            };
            Ok(outcomes.into_iter().map(or_error).collect())
        }
        other => reply(other).map(|reply| vec![reply]),
    }
}

fn reply(outcome: Outcome) -> Result<CommandReply, Failure> {
    Ok(match outcome {
        Outcome::Rejected(rejection) => {
            let error = ReplyError::from(&rejection);
            let message = error.to_string();
            return Err(if message.starts_with("NOGROUP") {
                Failure::Missing(message)
            } else {
                invalid(error)
            });
        }
        Outcome::EntryId(id) => CommandReply::Added(Id(id)),
        Outcome::Integer(count) => CommandReply::Count(count.unsigned_abs()),
        Outcome::EntryIds(ids) => CommandReply::Count(ids.len() as u64),
        Outcome::Streams(read) => {
            CommandReply::Entries(read.streams.iter().flat_map(|it| entries(&it.entries)).collect())
        }
        Outcome::StreamsClaimed(all) => {
            CommandReply::Entries(all.iter().flat_map(|it| entries(&it.read.entries)).collect())
        }
        _ => CommandReply::Count(0),
    })
}

fn entries(read: &Entries) -> impl Iterator<Item = Entry> {
    read.iter().map(|entry| Entry::of(Id(entry.id), entry.fields.into_iter().flatten(), None, None))
}

pub(super) fn invalid(error: ReplyError) -> Failure {
    Failure::Invalid(error.to_string())
}

fn failure(error: ReplyError) -> Failure {
    match error {
        ReplyError::TooManyDefaultPolicies(_)
        | ReplyError::NoDeadLetter
        | ReplyError::NotStandby
        | ReplyError::CopyIncomplete
        | ReplyError::StandbyTimeAhead
        | ReplyError::ReadOnly
        | ReplyError::RedriveRefused(_)
        | ReplyError::AclModifier(..)
        | ReplyError::AclUnmatched(_)
        | ReplyError::DefaultUserConflict(_)
        | ReplyError::UserNameInvalid
        | ReplyError::UserTooLarge
        | ReplyError::UsersTooLarge
        | ReplyError::CannotRemoveDefaultUser => invalid(error),
        ReplyError::NoSuchUser(_) => Failure::Missing(error.to_string()),
        ReplyError::LimitsForbidden => Failure::Forbidden(error.to_string()),
        _ => Failure::Unavailable(error.to_string()),
    }
}
