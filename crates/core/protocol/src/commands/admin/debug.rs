//! `DEBUG ...`: the few subcommands that make sense here. Before applying this grammar, the server decides
//! whether DEBUG is allowed at all.

use std::time::Duration;

use rivermark_types::limits::{DEBUG_CLOCK_SKEW_MS_MAX, DEBUG_SLEEP_S_MAX};

use crate::commands::args::Arguments;
use crate::commands::parsed::{DebugCommand, DiskDelay, NodeCommand, Parsed};
use crate::reply_error::ReplyError;
use crate::resp::Frame;

const DEBUG_DISK_DELAY_MS_MAX: u64 = 3_600_000;

pub(crate) fn parse(mut arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    let word = arguments.bytes()?.to_ascii_uppercase();
    match (word.as_slice(), arguments.left()) {
        (b"HELP", 0) => help(&arguments),
        (b"SLEEP", 1) => debug(DebugCommand::Sleep(seconds(&mut arguments)?)),
        (b"OBJECT", 1) => debug(DebugCommand::Object(arguments.key()?)),
        (b"LOG", 1) => debug(DebugCommand::Log(arguments.bytes()?)),
        (b"PROTOCOL", 1) => protocol(&mut arguments).map(Parsed::Reply),
        (b"SET-CLOCK-SKEW", 1) => debug(DebugCommand::ClockSkew(skew_ms(&mut arguments)?)),
        (b"SET-DISK-DELAY", 1..=3) => debug(DebugCommand::DiskDelay(disk_delay(&mut arguments)?)),
        // Expiry cannot be disabled: a key expires as soon as the shard's leader proposes a batch with a later
        // timestamp.
        (b"SET-ACTIVE-EXPIRE", 1) => match arguments.integer()? {
            0 => Err(ReplyError::ExpiryAlwaysOn),
            _ => Ok(Parsed::Reply(Frame::OK)),
        },
        _ => Err(arguments.subcommand_syntax()),
    }
}

fn debug(command: DebugCommand) -> Result<Parsed, ReplyError> {
    Ok(Parsed::Node(NodeCommand::Debug(command)))
}

fn seconds(arguments: &mut Arguments<'_>) -> Result<Duration, ReplyError> {
    let text = std::str::from_utf8(arguments.text()?).map_err(|_| ReplyError::NotAFloat)?;
    let seconds: f64 = text.parse().map_err(|_| ReplyError::NotAFloat)?;
    if !(0.0..=DEBUG_SLEEP_S_MAX as f64).contains(&seconds) {
        return Err(ReplyError::DebugSleepOutOfRange);
    }
    Ok(Duration::from_secs_f64(seconds))
}

fn skew_ms(arguments: &mut Arguments<'_>) -> Result<i64, ReplyError> {
    let skew_ms = arguments.integer()?;
    if skew_ms.unsigned_abs() > DEBUG_CLOCK_SKEW_MS_MAX {
        return Err(ReplyError::DebugClockSkewOutOfRange);
    }
    Ok(skew_ms)
}

fn disk_delay(arguments: &mut Arguments<'_>) -> Result<DiskDelay, ReplyError> {
    let ms = u64::try_from(arguments.integer()?).ok().filter(|ms| *ms <= DEBUG_DISK_DELAY_MS_MAX);
    let delay = Duration::from_millis(ms.ok_or(ReplyError::DebugDiskDelay)?);
    let mut next = || if arguments.left() > 0 { arguments.bytes() } else { Ok(Default::default()) };
    let (of_reads, of_writes) = match next()?.to_ascii_uppercase().as_slice() {
        b"" | b"ALL" => (true, true),
        b"READ" => (true, false),
        b"WRITE" => (false, true),
        _ => return Err(ReplyError::DebugDiskDelay),
    };
    Ok(DiskDelay { delay, of_reads, of_writes, path_part: next()? })
}

/// Returns a sample value of one of the protocol's types.
fn protocol(arguments: &mut Arguments<'_>) -> Result<Frame, ReplyError> {
    let three = || (0..3).map(Frame::Integer).collect();
    Ok(match arguments.bytes()?.to_ascii_lowercase().as_slice() {
        b"string" => Frame::literal("Hello World"),
        b"integer" => Frame::Integer(12345),
        b"double" => Frame::Double(1.5),
        b"null" => Frame::Null,
        b"array" => Frame::Array(three()),
        b"set" => Frame::Set(three()),
        b"map" => {
            let pair = |number| (Frame::Integer(number), Frame::Boolean(number == 1));
            Frame::Map((0..3).map(pair).collect())
        }
        b"push" => Frame::Push(vec![Frame::literal("server-cpu-usage"), Frame::Integer(42)]),
        b"verbatim" => Frame::Verbatim("This is a verbatim\nstring".into()),
        b"true" => Frame::Boolean(true),
        b"false" => Frame::Boolean(false),
        _ => return Err(ReplyError::DebugProtocol),
    })
}

fn help(arguments: &Arguments<'_>) -> Result<Parsed, ReplyError> {
    crate::commands::help::reply(
        arguments,
        &[
            "LOG <message>",
            "    Write a line to the log of this node.",
            "OBJECT <key>",
            "    Describe the value of a key.",
            "PROTOCOL <type>",
            "    Reply with a value of a type: string, integer, double, null, array, set, map, push, verbatim,",
            "    true, false.",
            "SET-ACTIVE-EXPIRE (0|1)",
            "    Expiry is always on: 1 is accepted, 0 refused.",
            "SET-CLOCK-SKEW <milliseconds>",
            "    Set this node's clock off, as far as it stamps commands.",
            "SET-DISK-DELAY <milliseconds> [ALL|READ|WRITE [<part-of-path>]]",
            "    Delay each operation on this node's disk. 0 ends the delay, also for those that wait.",
            "SLEEP <seconds>",
            "    Begin no command of any client of this node for so long. Replication goes on.",
        ],
    )
}
