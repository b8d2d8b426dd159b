//! Helpers to find keys on a given shard, and to send commands written as lines.

use crate::{Connection, Reply};

const SLOTS: i64 = 16_384;

pub fn words(line: &str) -> Vec<Vec<u8>> {
    line.split(' ').map(Vec::from).collect()
}

pub fn run(connection: &mut Connection, line: &str) -> Reply {
    connection.command(&words(line)).expect("a reply")
}

pub fn pipeline(connection: &mut Connection, lines: &[String]) -> Vec<Reply> {
    connection.pipeline(&lines.iter().map(|line| words(line)).collect::<Vec<_>>()).expect("replies")
}

/// The reply to EXEC.
pub fn exec(connection: &mut Connection, lines: &[String]) -> Reply {
    let all = [&["MULTI".to_owned()], lines, &["EXEC".to_owned()]].concat();
    pipeline(connection, &all).pop().expect("a reply to each command")
}

pub fn is_error(reply: &Reply, code: &str) -> bool {
    matches!(reply, Reply::Error(text) if text.starts_with(code))
}

/// A hash tag in the middle of the slots of a shard, counted from 1.
pub fn key_in(connection: &mut Connection, shard: i64, shards: i64) -> String {
    let middle = (2 * shard - 1) * SLOTS / (2 * shards);
    let is_near = |key: &String| matches!(run(connection, &format!("CLUSTER KEYSLOT {key}")), Reply::Integer(slot) if (slot - middle).abs() < 500);
    (0..).map(|number| format!("{{k{number}}}")).find(is_near).expect("some key is there")
}
