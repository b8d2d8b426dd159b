//! Commands for keys of any type: DEL, UNLINK, EXISTS, TOUCH, TYPE, KEYS, RANDOMKEY, DBSIZE, FLUSHDB,
//! FLUSHALL, OBJECT.

pub(crate) mod expire;
pub(crate) mod rename;
pub(crate) mod scan;
pub(crate) mod ttl;

use rivermark_commands::query::{KeyProperty, Keys, Property};
use rivermark_commands::{Command, Query};

use super::args::Arguments;
use super::parsed::{KeyspaceScan, Parsed};
use crate::reply_error::ReplyError;

/// `DEL|UNLINK key [key ...]`
pub(super) fn delete(mut arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    Ok(Parsed::Command(Command::Delete(arguments.keys()?)))
}

/// `EXISTS|TOUCH key [key ...]`
pub(super) fn exists(mut arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    Ok(Parsed::Query(Query::Exists(arguments.keys()?)))
}

/// `TYPE key`
pub(super) fn key_type(mut arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    Ok(Parsed::Query(Query::KeyType(arguments.key()?)))
}

/// `KEYS pattern`
pub(super) fn matching(mut arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    let keys = Keys { database: arguments.database(), pattern: arguments.bytes()? };
    Ok(Parsed::Query(Query::Keys(keys)))
}

/// `RANDOMKEY`
pub(super) fn random(arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    Ok(Parsed::KeyspaceScan(KeyspaceScan::RandomKey(arguments.database())))
}

/// `DBSIZE`
pub(super) fn size(arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    Ok(Parsed::Query(Query::KeyCount(Some(arguments.database()))))
}

/// `FLUSHDB [ASYNC|SYNC]`
pub(super) fn flush_database(arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    let database = arguments.database();
    flush_mode(arguments)?;
    Ok(Parsed::Command(Command::FlushDatabase(database)))
}

/// `FLUSHALL [ASYNC|SYNC]`
pub(super) fn flush_all(arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    flush_mode(arguments)?;
    Ok(Parsed::Command(Command::FlushAll))
}

/// `OBJECT ENCODING key`
pub(super) fn encoding(mut arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    Ok(Parsed::Encoding(arguments.key()?))
}

/// `OBJECT REFCOUNT key`
pub(super) fn reference_count(arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    property(arguments, Property::ReferenceCount)
}

/// `OBJECT IDLETIME key`
pub(super) fn idle_time(arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    property(arguments, Property::IdleTime)
}

/// `OBJECT FREQ key`
pub(super) fn access_frequency(arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    property(arguments, Property::AccessFrequency)
}

pub(super) fn object_help(arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    super::help::reply(
        &arguments,
        &[
            "ENCODING <key>",
            "    Return the kind of representation of the key's value.",
            "FREQ <key>",
            "    Refused: how often keys are used is not tracked.",
            "IDLETIME <key>",
            "    Refused: when keys were last used is not tracked.",
            "REFCOUNT <key>",
            "    Return how many refer to the key's value: 1.",
        ],
    )
}

fn property(mut arguments: Arguments<'_>, property: Property) -> Result<Parsed, ReplyError> {
    Ok(Parsed::Query(Query::KeyProperty(KeyProperty { key: arguments.key()?, property })))
}

/// Both modes have the same effect: the keys are gone when the reply is sent.
pub(super) fn flush_mode(mut arguments: Arguments<'_>) -> Result<(), ReplyError> {
    if !arguments.option("ASYNC", 0) {
        arguments.option("SYNC", 0);
    }
    arguments.end()
}
