//! Names the collections whose members a merge without `--join` has left out, and the command that joins them.

use std::borrow::Cow;
use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::ffi::OsStr;

use rivermark_output::{human, printable, say};
use rivermark_types::{DatabaseIndex, StreamKey, UnixMillis};

use crate::archive::exact;
use crate::arguments::RestoreArguments;
use crate::report::{counted, stream_name};

const NAMED_MAX: usize = 100;

#[derive(Default)]
pub(super) struct LeftOut {
    pub count: u64,
    /// The largest, by their names in the backup.
    largest: BTreeSet<(Reverse<u64>, StreamKey)>,
}

impl LeftOut {
    pub fn add(&mut self, key: &StreamKey, members: u64) {
        self.count += 1;
        self.largest.insert((Reverse(members), key.detached()));
        if self.largest.len() > NAMED_MAX {
            self.largest.pop_last();
        }
    }

    /// `time` is that of the backup or the point.
    pub fn report(&self, arguments: &RestoreArguments, time: UnixMillis) {
        if self.count == 0 {
            return;
        }
        let verb = if arguments.dry_run { "would leave out" } else { "left out" };
        say!(
            "{verb} saved members, which may be jobs, of {}:",
            counted(self.count, "key that exists", "keys that exist")
        );
        for (Reverse(members), key) in &self.largest {
            say!("  {}: up to {}", stream_name(key), counted(*members, "member", "members"));
        }
        if let rest @ 1.. = self.count - self.largest.len() as u64 {
            say!(
                "  and {} smaller ones. To join those too, add --join to the command that you have run",
                human::count(rest)
            );
        }
        say!("to put the members of the named keys beside the live ones, run:");
        for database in BTreeSet::from_iter(self.largest.iter().map(|(_, key)| key.database())) {
            let keys = self.largest.iter().map(|(_, key)| key).filter(|key| key.database() == database);
            say!("  {}", join_command(arguments, time, database, keys));
        }
    }
}

fn join_command<'a>(
    arguments: &RestoreArguments,
    time: UnixMillis,
    database: DatabaseIndex,
    keys: impl Iterator<Item = &'a StreamKey>,
) -> String {
    let mut words = vec!["rivermark restore".to_owned()];
    words.extend(arguments.files.iter().map(quoted));
    let mut option =
        |name: &str, value: Option<&OsStr>| words.extend(value.map(|it| format!("{name} {}", quoted(it))));
    option("--archive", arguments.archive.as_deref().map(AsRef::as_ref));
    // The latest point changes, and so may the latest flush.
    option("--at", arguments.archive.as_ref().map(|_| exact(time)).as_deref().map(OsStr::new));
    option("--into", arguments.into.as_deref());
    for (name, value) in arguments.cluster.connection.options() {
        option(name, Some(value));
    }
    words.push(format!("--merge --join --db {}", database.get()));
    words.extend(keys.map(|key| format!("--match {}", quoted(pattern_of(key.name())))));
    words.join(" ")
}

fn quoted(word: impl AsRef<OsStr>) -> String {
    let word = word.as_ref().to_string_lossy();
    shlex::try_quote(&word).map_or_else(|_| printable(word.as_bytes()), Cow::into_owned)
}

/// A pattern that matches the name, and that can be shown and typed.
fn pattern_of(name: &[u8]) -> String {
    const UNPRINTABLE_BYTE: &str = "[^ -~]";
    let mut pattern = String::new();
    for chunk in name.utf8_chunks() {
        for character in chunk.valid().chars() {
            let text = character.to_string();
            let is_option = pattern.is_empty() && character == '-';
            if printable(text.as_bytes()) != text {
                pattern += &UNPRINTABLE_BYTE.repeat(text.len());
            } else if is_option || "*?[\\".contains(character) {
                pattern.extend(['\\', character]);
            } else {
                pattern.push(character);
            }
        }
        pattern += &UNPRINTABLE_BYTE.repeat(chunk.invalid().len());
    }
    pattern
}

#[cfg(test)]
mod tests {
    use rivermark_types::glob::glob_matches;

    use super::*;

    #[test]
    fn the_pattern_of_a_name_survives_the_shell_and_matches_no_other_name() {
        let names: [&[u8]; 9] = [
            b"celery",
            b"a*",
            b"ab",
            b"abc",
            b"-x",
            b"[a]\\?",
            b"it's $(x)",
            b"celery\x06\x163",
            b"\xff\xfe\n",
        ];
        for name in names {
            let words = shlex::split(&quoted(pattern_of(name))).unwrap();
            assert!(words.len() == 1 && !words[0].starts_with('-'), "{words:?}");
            let matched =
                Vec::from_iter(names.into_iter().filter(|other| glob_matches(words[0].as_bytes(), other)));
            assert_eq!(matched, [name]);
        }
    }
}
