//! The notation for conversations with a server, described in tests/scripts/README.md: commands, expected
//! replies, and actual replies in the same form.

pub mod expected;
pub mod matching;
pub mod parse;
pub mod render;
pub mod variables;
pub mod words;
