//! The command table: every command, found by its name.
//!
//! The rows are grouped by family, with one file per family. Names are looked up in an open-addressed index
//! that is computed at compile time. A lookup hashes the name once as the client sent it, without copying it,
//! and ignores case.

mod absent;
mod connection;
mod differences;
mod keys;
mod node;
mod pubsub;
mod scripts;
mod sentinel;
mod users;
mod values;

use super::spec::CommandSpec;
use super::streams;
use crate::resp::Request;

const OTHER_FAMILIES: [&[CommandSpec]; 8] = [
    streams::COMMANDS,
    scripts::COMMANDS,
    keys::COMMANDS,
    connection::COMMANDS,
    node::COMMANDS,
    users::COMMANDS,
    pubsub::COMMANDS,
    sentinel::COMMANDS,
];

static FAMILIES: [&[CommandSpec]; OTHER_FAMILIES.len() + values::FAMILIES.len()] = {
    let mut all: [&[CommandSpec]; _] = [&[]; _];
    let (others, of_values) = all.split_at_mut(OTHER_FAMILIES.len());
    others.copy_from_slice(&OTHER_FAMILIES);
    of_values.copy_from_slice(&values::FAMILIES);
    all
};

/// The size of the index: a power of two, several times the number of commands.
const BUCKETS: usize = 1024;
const EMPTY: (u8, u8) = (u8::MAX, u8::MAX);
/// For each bucket, the command's family and its row within the family.
static INDEX: [(u8, u8); BUCKETS] = build_index();

/// Every command. Subcommands are only included in their containers.
pub fn all() -> impl Iterator<Item = &'static CommandSpec> {
    FAMILIES.into_iter().flatten()
}

/// Finds a command by its name, ignoring case.
pub fn find(name: &[u8]) -> Option<&'static CommandSpec> {
    let mut bucket = hash(name) % BUCKETS;
    loop {
        let (family, row) = INDEX[bucket];
        if (family, row) == EMPTY {
            return None;
        }
        let spec = &FAMILIES[family as usize][row as usize];
        if spec.name.as_bytes().eq_ignore_ascii_case(name) {
            return Some(spec);
        }
        bucket = (bucket + 1) % BUCKETS;
    }
}

/// Finds a command or subcommand by its full name, such as `xadd` or `xgroup|create`, ignoring case.
pub fn find_full(name: &[u8]) -> Option<&'static CommandSpec> {
    match name.iter().position(|byte| *byte == b'|') {
        None => find(name),
        Some(bar) => find(&name[..bar])?.subcommand(&name[bar + 1..]),
    }
}

/// Full names of the commands that differ from Redis, with a description of the difference and its reason. All others
/// behave as in Redis.
pub fn differences() -> impl Iterator<Item = (&'static str, &'static str)> {
    differences::DIFFERENCES.iter().copied()
}

/// Groups of Redis commands that are not supported, and why.
pub fn absent() -> impl Iterator<Item = (&'static [&'static str], &'static str)> {
    absent::ABSENT.iter().copied()
}

/// Whether Redis has a command with this full name that is not supported here, ignoring case.
pub fn is_absent(name: &[u8]) -> bool {
    find_absent(name).is_some()
}

/// The full name in lower case of a command for which [`is_absent`] holds.
pub fn find_absent(name: &[u8]) -> Option<&'static str> {
    absent_names().find(|known| known.as_bytes().eq_ignore_ascii_case(name))
}

/// Like [`find_absent`], for the command or subcommand of a request.
pub fn absent_in(request: &Request) -> Option<&'static str> {
    let name = request.get(0)?;
    find_absent(name).or_else(|| find_absent(&[name, b"|", request.get(1)?].concat()))
}

/// Whether Redis has a subcommand of this command that is not supported here, ignoring case.
pub fn has_absent_subcommand(name: &[u8]) -> bool {
    let mut subcommands = absent_names().filter_map(|known| known.split_once('|'));
    subcommands.any(|(container, _)| container.as_bytes().eq_ignore_ascii_case(name))
}

fn absent_names() -> impl Iterator<Item = &'static str> {
    absent::ABSENT.iter().flat_map(|(names, _)| names.iter().copied())
}

/// FNV-1a over the name in lower case.
const fn hash(name: &[u8]) -> usize {
    let mut hash = 0x811c_9dc5_u32;
    let mut at = 0;
    while at < name.len() {
        hash = (hash ^ name[at].to_ascii_lowercase() as u32).wrapping_mul(0x0100_0193);
        at += 1;
    }
    (hash ^ (hash >> 15)) as usize
}

const fn build_index() -> [(u8, u8); BUCKETS] {
    let mut index = [EMPTY; BUCKETS];
    let mut family = 0;
    while family < FAMILIES.len() {
        let mut row = 0;
        while row < FAMILIES[family].len() {
            let mut bucket = hash(FAMILIES[family][row].name.as_bytes()) % BUCKETS;
            while index[bucket].0 != EMPTY.0 {
                bucket = (bucket + 1) % BUCKETS;
            }
            index[bucket] = (family as u8, row as u8);
            row += 1;
        }
        family += 1;
    }
    index
}
