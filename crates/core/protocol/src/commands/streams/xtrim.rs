//! `XTRIM key MAXLEN|MINID [=|~] threshold [LIMIT n] [KEEPREF|DELREF|ACKED]`

use rivermark_commands::Command;
use rivermark_commands::command::XTrim;

use crate::commands::args::Arguments;
use crate::commands::parsed::Parsed;
use crate::commands::streams::options::trim::TrimOptions;
use crate::reply_error::ReplyError;

pub(super) fn parse(mut arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    let key = arguments.key()?;
    let mut options = TrimOptions::default();
    while arguments.left() > 0 {
        if !options.take(&mut arguments)? {
            return Err(ReplyError::Syntax);
        }
    }
    let trim = options.finish_required()?;
    Ok(Parsed::Command(Command::XTrim(XTrim { key, trim })))
}
