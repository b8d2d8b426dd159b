//! The commands on several HyperLogLogs.

use rivermark_commands::Query;
use rivermark_commands::command::MultiKeyWrite;

use super::{Parsing, multi_key};
use crate::Parsed;
use crate::commands::args::Arguments;

/// `PFCOUNT key [key ...]`
pub(crate) fn count(mut arguments: Arguments<'_>) -> Parsing {
    Ok(Parsed::Query(Query::CountDistinct(arguments.keys()?)))
}

/// `PFMERGE destination [key ...]`
pub(crate) fn merge(mut arguments: Arguments<'_>) -> Parsing {
    Ok(multi_key(MultiKeyWrite::MergeDistinct { to: arguments.key()?, from: arguments.keys()? }))
}
