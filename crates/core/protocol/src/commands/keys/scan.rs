//! `SCAN cursor [MATCH pattern] [COUNT n] [TYPE type]`

use rivermark_commands::outcome::KeyType;
use rivermark_commands::value::ValueType;
use rivermark_types::KeyPosition;

use crate::commands::args::Arguments;
use crate::commands::parsed::{KeyspaceScan, Parsed, ScanRequest};
use crate::reply_error::ReplyError;

pub(crate) const COUNT_DEFAULT: u64 = 10;

pub(crate) fn parse(mut arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    let mut scan = ScanRequest {
        database: arguments.database(),
        cursor: KeyPosition::new(cursor(&mut arguments)?),
        count: COUNT_DEFAULT,
        pattern: None,
        key_type: None,
    };
    while arguments.left() > 0 {
        if arguments.option("COUNT", 1) {
            scan.count = count(&mut arguments)?;
        } else if arguments.option("MATCH", 1) {
            scan.pattern = Some(arguments.bytes()?);
        } else if arguments.option("TYPE", 1) {
            scan.key_type = Some(key_type(arguments.text()?));
        } else {
            return Err(ReplyError::Syntax);
        }
    }
    Ok(Parsed::KeyspaceScan(KeyspaceScan::Scan(scan)))
}

pub(crate) fn cursor(arguments: &mut Arguments<'_>) -> Result<u64, ReplyError> {
    let digits = Some(arguments.text()?).filter(|text| text.iter().all(u8::is_ascii_digit));
    digits.and_then(|digits| std::str::from_utf8(digits).ok()?.parse().ok()).ok_or(ReplyError::InvalidCursor)
}

pub(crate) fn count(arguments: &mut Arguments<'_>) -> Result<u64, ReplyError> {
    u64::try_from(arguments.integer()?).ok().filter(|count| *count > 0).ok_or(ReplyError::Syntax)
}

fn key_type(name: &[u8]) -> KeyType {
    let other = if name.eq_ignore_ascii_case(b"stream") { KeyType::Stream } else { KeyType::None };
    ValueType::from_name(name).map_or(other, KeyType::Value)
}
