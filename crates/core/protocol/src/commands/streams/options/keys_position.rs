//! Finds the word STREAMS in XREAD and XREADGROUP, for callers that need the keys before the grammar is
//! applied (cluster clients through COMMAND GETKEYS, and access control).

use crate::resp::Request;

/// Returns the index after STREAMS. The operands of options are skipped, so a group named `streams` does not match.
pub(crate) fn find(request: &Request, from: usize) -> Option<usize> {
    let mut index = from;
    while let Some(word) = request.get(index) {
        index += 1;
        if word.eq_ignore_ascii_case(b"streams") {
            return Some(index);
        }
        index += match word.to_ascii_lowercase().as_slice() {
            b"group" => 2,
            b"count" | b"maxcount" | b"maxsize" | b"block" | b"claim" => 1,
            b"noack" => 0,
            _ => return None,
        };
    }
    None
}
