//! `XDEFAULT SET|DEL|LIST|HELP ...`

use rivermark_commands::policy::{DefaultPolicy, GroupPolicyChange, StreamPolicy, StreamPolicyChange};

use crate::commands::args::Arguments;
use crate::commands::parsed::{NodeCommand, Parsed, QueueRequest};
use crate::commands::streams::options::{policy, unknown};
use crate::reply_error::ReplyError;

/// `XDEFAULT SET pattern option value [option value ...]`
pub(super) fn set(mut arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    let pattern = policy::name("the pattern", arguments.bytes()?)?;
    let mut group = GroupPolicyChange::default();
    let mut stream = StreamPolicyChange::default();
    while policy::take_of_group(&mut arguments, &mut group)?
        || policy::take_of_stream(&mut arguments, &mut stream)?
    {}
    if arguments.left() > 0 {
        return Err(unknown::error(&arguments, &[unknown::OF_GROUP, unknown::OF_STREAM]));
    }
    if group.dead_letter.as_ref().is_some_and(|name| name == "*") {
        return Err(ReplyError::DeadLetterIsSource);
    }
    let group = match group == GroupPolicyChange::default() {
        true => None,
        false => group.applied_to(None).map_err(|rejection| ReplyError::from(&rejection))?,
    };
    let stream = stream.applied_to(&StreamPolicy::default());
    Ok(request(QueueRequest::SetDefault(Box::new(DefaultPolicy { pattern, stream, group }))))
}

/// `XDEFAULT DEL pattern`
pub(super) fn delete(mut arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    Ok(request(QueueRequest::RemoveDefault(arguments.bytes()?)))
}

/// `XDEFAULT LIST`
pub(super) fn list(arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    arguments.end().map(|()| request(QueueRequest::ListDefaults))
}

pub(super) fn help(arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    crate::commands::help::reply(
        &arguments,
        &[
            "DEL <pattern>",
            "    Remove a default policy. Existing streams and groups keep their policies.",
            "LIST",
            "    Show the default policies.",
            "SET <pattern> <option> <value> [<option> <value> ...]",
            "    Set the policies of new streams whose names match, and of their new groups. Options are those of",
            "    XGROUP SETPOLICY except PAUSE, and RETAIN-AGE, RETAIN-BYTES, RETAIN-ACKED, DELAY-FIELD, GAP-ERROR and FULL-ERROR.",
            "    The first * in DEADLETTER stands for the name of the stream.",
        ],
    )
}

fn request(request: QueueRequest) -> Parsed {
    Parsed::Node(NodeCommand::Queue(request))
}
