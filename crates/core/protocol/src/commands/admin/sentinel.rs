//! `SENTINEL ...`: the subcommands with which clients find a master.

use rivermark_types::limits::SENTINEL_NAME_BYTES_MAX;

use crate::commands::args::Arguments;
use crate::commands::parsed::{NodeCommand, Parsed, SentinelCommand};
use crate::reply_error::ReplyError;
use crate::resp::Frame;

fn sentinel(command: SentinelCommand) -> Parsed {
    Parsed::Node(NodeCommand::Sentinel(command))
}

/// Any name that Sentinel could monitor is accepted. Events repeat it before the addresses, so with spaces in it, one client
/// could send the others to an address of its choice.
fn name(mut arguments: Arguments<'_>) -> Result<String, ReplyError> {
    let is_word = |name: &&str| {
        (1..=SENTINEL_NAME_BYTES_MAX).contains(&name.len())
            && !name.contains(|c: char| c.is_whitespace() || c.is_control())
    };
    let name = std::str::from_utf8(arguments.text()?).ok().filter(is_word);
    name.map(str::to_owned).ok_or(ReplyError::NoSuchMaster)
}

/// `SENTINEL GET-MASTER-ADDR-BY-NAME name`
pub(crate) fn master_address(arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    Ok(name(arguments)
        .map_or(Parsed::Reply(Frame::NullArray), |name| sentinel(SentinelCommand::MasterAddress(name))))
}

/// `SENTINEL MASTER name`
pub(crate) fn master(arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    name(arguments).map(SentinelCommand::Master).map(sentinel)
}

pub(crate) fn masters(_: Arguments<'_>) -> Result<Parsed, ReplyError> {
    Ok(sentinel(SentinelCommand::Masters))
}

/// `SENTINEL REPLICAS|SLAVES name`. Clients check the role of a replica, and every node says that it is a master.
pub(crate) fn replicas(arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    name(arguments).map(|_| Parsed::Reply(Frame::Array(Vec::new())))
}

/// `SENTINEL SENTINELS name`
pub(crate) fn sentinels(arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    name(arguments).map(SentinelCommand::Sentinels).map(sentinel)
}

/// `SENTINEL CKQUORUM name`
pub(crate) fn check_quorum(arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    name(arguments).map(|_| sentinel(SentinelCommand::CheckQuorum))
}

pub(crate) fn my_id(_: Arguments<'_>) -> Result<Parsed, ReplyError> {
    Ok(sentinel(SentinelCommand::MyId))
}

pub(crate) fn help(arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    crate::commands::help::reply(
        &arguments,
        &[
            "CKQUORUM <master-name>",
            "    Check that this node reaches enough of the others to name a master.",
            "GET-MASTER-ADDR-BY-NAME <master-name>",
            "    Return the host and port of the node that clients should use.",
            "MASTER <master-name>",
            "    Describe that node.",
            "MASTERS",
            "    Describe that node under each name of the setting sentinel-names.",
            "MYID",
            "    Return the id of this node.",
            "REPLICAS <master-name>",
            "    Return the replicas: none, because every node is a master.",
            "SENTINELS <master-name>",
            "    Describe the other nodes.",
            "SLAVES <master-name>",
            "    As REPLICAS.",
        ],
    )
}
