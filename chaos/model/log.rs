//! A replica's log.

use crate::members::Members;

/// Logs in a search are shorter by one: a leader that is elected during the healing check needs space for its first
/// entry.
pub const LOG_ENTRIES_MAX: usize = 9;

#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub enum Content {
    /// The first entry that a new leader writes.
    #[default]
    Blank,
    /// Written by a client.
    Write,
    Change(Members),
}

#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct LogEntry {
    /// The election whose winner wrote it. One number stands for both the term and the candidate.
    pub ballot: u8,
    pub content: Content,
}

impl LogEntry {
    pub fn packed(self) -> u64 {
        let content = match self.content {
            Content::Blank => 1,
            Content::Write => 2,
            Content::Change(members) => members.packed() | 1 << 48,
        };
        u64::from(self.ballot) << 56 | content
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Log {
    len: u8,
    /// Entries beyond `len` are all the same, so that equal logs are equal values.
    entries: [LogEntry; LOG_ENTRIES_MAX],
}

impl Log {
    pub fn len(&self) -> u8 {
        self.len
    }

    pub fn entries(&self) -> &[LogEntry] {
        &self.entries[..self.len as usize]
    }

    pub fn entries_mut(&mut self) -> &mut [LogEntry] {
        &mut self.entries[..self.len as usize]
    }

    pub fn push(&mut self, entry: LogEntry) {
        self.entries[self.len as usize] = entry;
        self.len += 1;
    }

    pub fn truncate(&mut self, len: u8) {
        self.entries[len as usize..].fill(LogEntry::default());
        self.len = len;
    }

    /// The last log id, which elections compare: the log with the greater one is more up to date.
    pub fn end(&self) -> (u8, u8) {
        (self.entries().last().map_or(0, |entry| entry.ballot), self.len)
    }

    /// The length of the two logs' common prefix.
    pub fn matching(&self, other: &Self) -> u8 {
        self.entries().iter().zip(other.entries()).take_while(|(a, b)| a == b).count() as u8
    }

    /// The membership changes, latest first: the index of each, the ballot that wrote it, and the new members.
    pub fn changes(&self) -> impl Iterator<Item = (usize, u8, Members)> + '_ {
        self.entries().iter().enumerate().rev().filter_map(|(at, entry)| match entry.content {
            Content::Change(members) => Some((at, entry.ballot, members)),
            _ => None,
        })
    }
}
