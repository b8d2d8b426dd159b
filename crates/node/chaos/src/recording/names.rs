//! The names of keys, groups and consumers in a recording.

use rivermark_output::printable;

/// A name as text that is safe to print. Different names give different texts.
pub fn name(bytes: &[u8]) -> String {
    bytes.split(|byte| *byte == b'\\').map(printable).collect::<Vec<_>>().join(r"\\")
}
