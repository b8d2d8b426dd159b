//! The grammar of arguments that their type and their position identify.

use bytes::Bytes;
use rivermark_commands::value::{IndexRange, MemberScan, NameRange, ScoreRange};

use super::sorted_sets::{names, scores};
use super::{Parsing, index_range, member_scan, optional_count};
use crate::commands::args::Arguments;
use crate::reply_error::ReplyError;

pub(crate) trait Positional: Sized {
    fn take(arguments: &mut Arguments<'_>) -> Parsing<Self>;
}

impl Positional for Bytes {
    fn take(arguments: &mut Arguments<'_>) -> Parsing<Self> {
        arguments.bytes()
    }
}

/// All remaining arguments.
impl Positional for Vec<Bytes> {
    fn take(arguments: &mut Arguments<'_>) -> Parsing<Self> {
        arguments.rest()
    }
}

impl Positional for i64 {
    fn take(arguments: &mut Arguments<'_>) -> Parsing<Self> {
        arguments.integer()
    }
}

/// The count of a pop.
impl Positional for Option<u64> {
    fn take(arguments: &mut Arguments<'_>) -> Parsing<Self> {
        optional_count(arguments)
    }
}

impl Positional for IndexRange {
    fn take(arguments: &mut Arguments<'_>) -> Parsing<Self> {
        index_range(arguments)
    }
}

impl Positional for ScoreRange {
    fn take(arguments: &mut Arguments<'_>) -> Parsing<Self> {
        scores(arguments.text()?, arguments.text()?)
    }
}

impl Positional for NameRange {
    fn take(arguments: &mut Arguments<'_>) -> Parsing<Self> {
        names(arguments.bytes()?, arguments.bytes()?)
    }
}

impl Positional for MemberScan {
    fn take(arguments: &mut Arguments<'_>) -> Parsing<Self> {
        match member_scan(arguments)? {
            (scan, true) => Ok(scan),
            (_, false) => Err(ReplyError::NoValuesOutsideHash),
        }
    }
}
