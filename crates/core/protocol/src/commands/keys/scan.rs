//! `SCAN cursor [MATCH pattern] [COUNT n] [TYPE type]`

use rivermark_types::KeyPosition;

use crate::commands::args::Arguments;
use crate::commands::parsed::{KeyspaceScan, Parsed, ScanRequest, ScanTypes};
use crate::reply_error::ReplyError;

const COUNT_DEFAULT: u64 = 10;

pub(crate) fn parse(mut arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    let cursor = cursor(arguments.text()?).ok_or(ReplyError::InvalidCursor)?;
    let mut scan = ScanRequest {
        database: arguments.database(),
        cursor: KeyPosition::new(cursor),
        count: COUNT_DEFAULT,
        pattern: None,
        types: ScanTypes::Streams,
    };
    while arguments.left() > 0 {
        if arguments.option("COUNT", 1) {
            scan.count = u64::try_from(arguments.integer()?).map_err(|_| ReplyError::Syntax)?;
            if scan.count == 0 {
                return Err(ReplyError::Syntax);
            }
        } else if arguments.option("MATCH", 1) {
            scan.pattern = Some(arguments.bytes()?);
        } else if arguments.option("TYPE", 1) {
            let is_stream = arguments.text()?.eq_ignore_ascii_case(b"stream");
            scan.types = if is_stream { ScanTypes::Streams } else { ScanTypes::Nothing };
        } else {
            return Err(ReplyError::Syntax);
        }
    }
    Ok(Parsed::KeyspaceScan(KeyspaceScan::Scan(scan)))
}

fn cursor(text: &[u8]) -> Option<u64> {
    let digits = text.iter().all(u8::is_ascii_digit).then_some(text)?;
    std::str::from_utf8(digits).ok()?.parse().ok()
}
