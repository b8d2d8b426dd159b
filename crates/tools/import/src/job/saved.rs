//! The files that get what only the target has, before an import deletes it there.

use std::cell::{Cell, RefCell};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry as MapEntry;
use std::fs::{File, OpenOptions};
use std::io::{self, BufWriter, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use anyhow::ensure;
use redis::{Arg, Cmd};
use rivermark_inspect::{Id, SavedEntry, Text};
use rivermark_output::human;
use rivermark_output::shell::{quote, redis_word};
use rivermark_types::EntryId;

use crate::fault::{Fault, Result};
use crate::model::{Entry, Key, local_ms};
use crate::progress::counted;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Section {
    Entries,
    /// Entries that the source seems to have had, and to have trimmed or deleted since.
    OlderEntries,
    Values,
    /// The members of lists and sorted sets, which may be jobs.
    Members,
    /// Groups and policies.
    Groups,
}

/// Where a stream has an entry.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Place {
    Groups,
    Stream,
    Delayed,
}

/// A file is created when it gets its first item.
pub(crate) struct SavedFiles {
    /// The places to try, in order.
    paths: Vec<PathBuf>,
    open: RefCell<BTreeMap<Section, SavedFile>>,
    /// The last entry that was saved from each place of a stream, so that a retry saves none twice.
    last_ids: RefCell<BTreeMap<(Key, Place), EntryId>>,
    members: RefCell<BTreeMap<Key, SavedMembers>>,
    /// The database that the file of members has selected last.
    members_database: Cell<Option<u32>>,
}

/// What was saved of one list or sorted set.
#[derive(Clone, Copy, Default)]
struct SavedMembers {
    count: u64,
    /// The position after the last one, so that a retry saves none twice.
    end: usize,
}

struct SavedFile {
    path: PathBuf,
    writer: BufWriter<File>,
    items: u64,
    is_synced: bool,
}

impl Section {
    fn path(self, first: &Path) -> PathBuf {
        match self {
            Self::Entries => first.to_owned(),
            Self::OlderEntries => first.with_added_extension("older"),
            Self::Values => first.with_added_extension("values"),
            Self::Members => first.with_added_extension("members"),
            Self::Groups => first.with_added_extension("groups"),
        }
    }
}

impl SavedFiles {
    pub fn new(given: Option<&Path>) -> anyhow::Result<Self> {
        let name = format!("rivermark-saved-{}.jsonl", local_ms());
        let paths = match given {
            Some(path) => vec![path.to_owned()],
            None => vec![PathBuf::from(&name), std::env::temp_dir().join(name)],
        };
        ensure!(
            directory_of(&paths[0]).is_dir(),
            "the directory of {} does not exist: create it, or change --save",
            quote(&paths[0])
        );
        for section in
            [Section::Entries, Section::OlderEntries, Section::Values, Section::Members, Section::Groups]
        {
            let path = section.path(&paths[0]);
            ensure!(
                !path.exists(),
                "{} exists, and may be the only copy of its data: give --save a new name",
                quote(&path)
            );
        }
        Ok(Self {
            paths,
            open: RefCell::default(),
            last_ids: RefCell::default(),
            members: RefCell::default(),
            members_database: Cell::new(None),
        })
    }

    /// The entries from one place of a stream must come in order. `key` has the target's database.
    pub fn add_entry(&self, section: Section, key: Key, entry: &Entry, place: Place) -> Result<()> {
        let saved_from = (key.database, Text::of(&key.name.0));
        let mut last_ids = self.last_ids.borrow_mut();
        let last_id = last_ids.entry((key, place)).or_default();
        if entry.id <= *last_id {
            return Ok(());
        }
        *last_id = entry.id;
        let fields = entry
            .fields
            .as_chunks()
            .0
            .iter()
            .map(|[name, value]| (Text::of(name), Text::of(value)))
            .collect();
        let mut line = serde_json::to_vec(&SavedEntry { saved_from, id: Id(entry.id), fields })
            .expect("any entry is valid JSON");
        line.push(b'\n');
        self.write(section, &line, 1)
    }

    /// The members of a key must come in order. `key` has the target's database, and `addition` is the command that adds the member.
    pub fn add_member(&self, key: &Key, position: usize, addition: &Cmd) -> Result<()> {
        let mut members = self.members.borrow_mut();
        let saved = members.entry(key.clone()).or_default();
        if position < saved.end {
            return Ok(());
        }
        *saved = SavedMembers { count: saved.count + 1, end: position + 1 };
        let is_selected = self.members_database.replace(Some(key.database)) == Some(key.database);
        let select = if is_selected { String::new() } else { format!("SELECT {}\n", key.database) };
        self.write(Section::Members, (select + &line(addition)).as_bytes(), 1)
    }

    /// Must precede the entries of other streams under the same keys, which could look like repeats.
    pub fn forget_ids(&self) {
        self.last_ids.take();
    }

    /// Appends bytes that complete so many items.
    pub fn write(&self, section: Section, bytes: &[u8], items: u64) -> Result<()> {
        let mut open = self.open.borrow_mut();
        let file = match open.entry(section) {
            MapEntry::Occupied(file) => file.into_mut(),
            MapEntry::Vacant(missing) => missing.insert(self.create(section)?),
        };
        file.items += items;
        file.is_synced = false;
        file.writer.write_all(bytes).map_err(|error| cannot_write(&file.path, &error))
    }

    /// Must precede the deletion of what was saved.
    pub fn sync(&self) -> Result<()> {
        for file in self.open.borrow_mut().values_mut().filter(|file| !file.is_synced) {
            file.sync().map_err(|error| cannot_write(&file.path, &error))?;
        }
        Ok(())
    }

    /// One message for each file.
    pub fn describe(&self) -> Vec<String> {
        let line = |(section, file): (&Section, &SavedFile)| {
            let path = quote(&file.path);
            match section {
                Section::Entries => format!(
                    "Saved {} that only the target had. To add them to a cluster: rivermark add '*' --saved --file {path}",
                    counted(file.items, "entry")
                ),
                Section::OlderEntries => format!(
                    "Saved {} from before the promotion, which the source seems to have trimmed or deleted since, in {path}",
                    counted(file.items, "entry")
                ),
                Section::Values => format!(
                    "Saved the values and libraries that differed at the target: {}. To look at them, load them into an empty server: redis-cli --pipe < {path}",
                    human::count(file.items)
                ),
                Section::Members => format!(
                    "Saved {} of lists and sorted sets that only the target had. They may be jobs that never reached the source, or jobs \
                     that have run there since:{}\nTo add them to a cluster, delete the lines that you do not want, and run: redis-cli -h HOST -p PORT < {path}",
                    counted(file.items, "member"),
                    self.describe_members()
                ),
                Section::Groups => format!(
                    "Saved the groups and policies that only the target had: {}. To add them to a cluster, delete the lines that you do not want, and run: redis-cli -h HOST -p PORT < {path}",
                    human::count(file.items)
                ),
            }
        };
        self.open.borrow().iter().map(line).collect()
    }

    /// A line for each key, beginning with the largest.
    fn describe_members(&self) -> String {
        let members = self.members.borrow();
        let mut keys = Vec::from_iter(members.iter());
        keys.sort_by_key(|(_, saved)| Reverse(saved.count));
        let lines =
            keys.into_iter().map(|(key, saved)| format!("\n  {key}: {}", counted(saved.count, "member")));
        Vec::from_iter(lines).concat()
    }

    fn create(&self, section: Section) -> Result<SavedFile> {
        let create = |first: &PathBuf| {
            let path = section.path(first);
            let file = OpenOptions::new()
                .write(true)
                .create_new(true)
                .mode(0o600)
                .open(&path)
                .map_err(|error| cannot_write(&path, &error))?;
            Ok(SavedFile { path, writer: BufWriter::new(file), items: 0, is_synced: false })
        };
        create(&self.paths[0]).or_else(|fault| self.paths.get(1).map_or(Err(fault), create))
    }
}

impl SavedFile {
    fn sync(&mut self) -> io::Result<()> {
        self.writer.flush()?;
        self.writer.get_ref().sync_all()?;
        File::open(directory_of(&self.path))?.sync_all()?;
        self.is_synced = true;
        Ok(())
    }
}

fn directory_of(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

fn cannot_write(path: &Path, error: &io::Error) -> Fault {
    Fault::Stopped(format!(
        "cannot write {}: {error}. Nothing was deleted without being saved. Name another file with --save",
        quote(path)
    ))
}

pub(crate) fn line(command: &Cmd) -> String {
    let mut words = Vec::new();
    for argument in command.args_iter() {
        let Arg::Simple(bytes) = argument else { continue };
        words.push(redis_word(bytes));
    }
    words.join(" ") + "\n"
}

#[cfg(test)]
mod tests {
    use redis::cmd;

    use super::*;

    #[test]
    fn a_name_stays_one_word_of_one_line() {
        let command = cmd("X").arg("{a}:b").arg("").arg("a b").arg("it's").arg(b"\"\nDEL\xff").take();
        assert_eq!(line(&command).trim_end(), r#"X {a}:b "" "a b" "it\'s" "\"\nDEL\xff""#);
    }
}
