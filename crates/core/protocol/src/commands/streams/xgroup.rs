//! `XGROUP CREATE|SETID|DESTROY|CREATECONSUMER|DELCONSUMER|SETPOLICY|REDRIVE|HELP ...`

use rivermark_commands::Command;
use rivermark_commands::command::{
    ConsumerRef, GroupRef, GroupStart, MissingKey, QueueCommand, XGroupCreate, XGroupSetId,
};
use rivermark_commands::policy::GroupPolicyChange;
use rivermark_types::limits::POLICY_COUNT_MAX;

use crate::commands::args::Arguments;
use crate::commands::parsed::{NodeCommand, Parsed, QueueRequest};
use crate::commands::streams::options::references::IdBlock;
use crate::commands::streams::options::{ids, policy, unknown};
use crate::reply_error::ReplyError;

const REDRIVE_COUNT_DEFAULT: u64 = 100;

/// `XGROUP CREATE key group <id|$> [MKSTREAM] [ENTRIESREAD n]`
pub(super) fn create(mut arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    let target = target(&mut arguments)?;
    let start = arguments.text()?;
    let mut missing_key = MissingKey::Keep;
    let mut entries_read = None;
    // Redis accepts at most eight words, counting repeated options.
    let is_within_limit = arguments.request().len() <= 8;
    while arguments.left() > 0 {
        if arguments.option("MKSTREAM", 0) {
            missing_key = MissingKey::Create;
        } else {
            entries_read = entries_read_option(&mut arguments)?;
        }
    }
    if !is_within_limit {
        return Err(arguments.subcommand_syntax());
    }
    let start = match start {
        b"$" => GroupStart::Last,
        id => GroupStart::After(ids::strict(id)?),
    };
    Ok(Parsed::Command(Command::XGroupCreate(XGroupCreate { target, start, missing_key, entries_read })))
}

/// `XGROUP SETID key group <id|$> [ENTRIESREAD n]`
pub(super) fn set_id(mut arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    let target = target(&mut arguments)?;
    let start = arguments.text()?;
    let entries_read = match arguments.left() {
        0 => None,
        _ => entries_read_option(&mut arguments)?,
    };
    if arguments.left() > 0 {
        return Err(arguments.subcommand_syntax());
    }
    let start = match start {
        b"$" => GroupStart::Last,
        id => GroupStart::After(ids::loose(id)?),
    };
    Ok(Parsed::Command(Command::XGroupSetId(XGroupSetId { target, start, entries_read })))
}

/// `XGROUP DESTROY key group`
pub(super) fn destroy(mut arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    Ok(Parsed::Command(Command::XGroupDestroy(target(&mut arguments)?)))
}

/// `XGROUP CREATECONSUMER key group consumer`
pub(super) fn create_consumer(mut arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    Ok(Parsed::Command(Command::XGroupCreateConsumer(consumer(&mut arguments)?)))
}

/// `XGROUP DELCONSUMER key group consumer`
pub(super) fn delete_consumer(mut arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    Ok(Parsed::Command(Command::XGroupDelConsumer(consumer(&mut arguments)?)))
}

/// `XGROUP SETPOLICY key group option value [option value ...]`
pub(super) fn set_policy(mut arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    let target = target(&mut arguments)?;
    let mut change = GroupPolicyChange::default();
    while policy::take_of_group(&mut arguments, &mut change)?
        || policy::take_pause(&mut arguments, &mut change)?
    {}
    if arguments.left() > 0 {
        return Err(unknown::error(&arguments, &[unknown::OF_GROUP, unknown::PAUSE]));
    }
    Ok(Parsed::Command(QueueCommand::SetGroupPolicy { target, change }.into()))
}

/// `XGROUP REDRIVE key group [COUNT n]`
pub(super) fn redrive(mut arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    let target = target(&mut arguments)?;
    let mut count = None;
    let mut from = None;
    let mut ids = None;
    while arguments.left() > 0 {
        if count.is_none() && arguments.option("COUNT", 1) {
            count = Some(policy::number("COUNT", arguments.text()?, 1..=POLICY_COUNT_MAX)?);
        } else if from.is_none() && arguments.option("FROM", 1) {
            from = Some(arguments.bytes()?);
        } else if ids.is_none() && arguments.option("IDS", 1) {
            let errors = (ReplyError::NackIdCountNotPositive, ReplyError::NackIdCountMismatch);
            ids = Some(IdBlock::take(&mut arguments, errors.0, errors.1)?.parse()?);
        } else {
            return Err(arguments.subcommand_syntax());
        }
    }
    let count = count.unwrap_or(if ids.is_some() { u64::MAX } else { REDRIVE_COUNT_DEFAULT });
    Ok(Parsed::Node(NodeCommand::Queue(QueueRequest::Redrive { target, count, from, ids })))
}

pub(super) fn help(arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    crate::commands::help::reply(
        &arguments,
        &[
            "CREATE <key> <groupname> <id|$> [option]",
            "    Create a consumer group that starts after an id, or after the last one ($). Options are:",
            "    * MKSTREAM",
            "      Create an empty stream if the key does not exist.",
            "    * ENTRIESREAD entries-read",
            "      Set how many entries the group counts as read.",
            "CREATECONSUMER <key> <groupname> <consumer>",
            "    Create a consumer in a group.",
            "DELCONSUMER <key> <groupname> <consumer>",
            "    Remove a consumer and what is pending for it; tell how much that was.",
            "DESTROY <key> <groupname>",
            "    Remove a group.",
            "REDRIVE <key> <groupname> [COUNT <count>] [FROM <stream>] [IDS <numids> <id> ...]",
            "    Send dead letters back to a group; tell how many.",
            "SETID <key> <groupname> <id|$> [ENTRIESREAD entries-read]",
            "    Set the id after which a group goes on.",
            "SETPOLICY <key> <groupname> <option> <value> [<option> <value> ...]",
            "    Set how a group redelivers, retries and gives up. Options are ACKWAIT <ms>, BACKOFF <ms>[,<ms>...],",
            "    MAXDELIVER <count>, DEADLETTER <key>, MAXPENDING <count>, PREFETCH <count>, CLOSEWAIT <ms>, PAUSE <ms>,",
            "    ORDERFIELD <field>, MAXQUEUED <count> and FILTER <field>=<value>[,<value>...].",
            "    ORDERPATH and FILTERPATH take a path into JSON instead of the field.",
        ],
    )
}

fn target(arguments: &mut Arguments<'_>) -> Result<GroupRef, ReplyError> {
    Ok(GroupRef { key: arguments.key()?, group: arguments.group()? })
}

fn consumer(arguments: &mut Arguments<'_>) -> Result<ConsumerRef, ReplyError> {
    let GroupRef { key, group } = target(arguments)?;
    Ok(ConsumerRef { key, group, consumer: arguments.consumer()? })
}

fn entries_read_option(arguments: &mut Arguments<'_>) -> Result<Option<u64>, ReplyError> {
    if !arguments.option("ENTRIESREAD", 1) {
        return Err(arguments.subcommand_syntax());
    }
    match arguments.integer()? {
        -1 => Ok(None),
        read => Ok(Some(u64::try_from(read).map_err(|_| ReplyError::InvalidEntriesRead)?)),
    }
}
