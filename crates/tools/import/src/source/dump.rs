//! An RDB file as the source. Groups and the names of keys are kept in memory, and entries and values are read from the file when they are needed.

mod values;

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufReader, Read};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow, ensure};
use rivermark_output::human;
use rivermark_output::shell::quote;
use rivermark_rdb::{EntriesRead, FileError, FileInfo, NodeLocation, Record, Value};
use rivermark_types::UnixMillis;

pub(crate) use self::values::FilePages;
use self::values::StoredValue;
use crate::arguments::ImportArguments;
use crate::databases::Databases;
use crate::fault::{Fault, Result};
use crate::inventory::Inventory;
use crate::model::{
    ApproxTime, Counters, Entry, Group, GroupDetails, Key, Name, Pending, Stream, Summary, local_ms,
};
use crate::paging::{Order, Page, PageRequest};
use crate::progress::{note, time};

const READ_BUFFER_BYTES: usize = 1 << 20;

type StoredStream = rivermark_rdb::Stream<'static, NodeLocation>;

pub(crate) struct Dump {
    pub path: PathBuf,
    file: File,
    streams: BTreeMap<Key, (StoredStream, Option<ApproxTime>)>,
    values: BTreeMap<Key, StoredValue>,
    pub info: FileInfo,
    pub inventory: Inventory,
    opened_ms: i64,
}

/// Whether the argument names a file rather than a host. A host such as `redis` may share its name with some file.
pub(crate) fn is_file(source: &str) -> bool {
    let has_header = || {
        let mut header = [0; 5];
        let read = File::open(source).and_then(|mut file| file.read_exact(&mut header));
        read.is_ok() && ([b"REDIS", b"VALKE"].contains(&&header) || header.starts_with(b"VCS"))
    };
    !source.contains("://")
        && (source.starts_with(['/', '.', '~'])
            || [".rdb", ".aof", ".gz", "appendonlydir"]
                .iter()
                .any(|end| source.to_lowercase().ends_with(end))
            || (Path::new(source).is_file() && has_header()))
}

impl Dump {
    /// Verifies the whole file.
    pub fn open(arguments: &ImportArguments, databases: &Databases) -> anyhow::Result<Self> {
        let path =
            rivermark_input::path::expand(PathBuf::from(&arguments.source)).map_err(anyhow::Error::msg)?;
        let name = quote(&path);
        ensure!(!arguments.follow, "{name} is a file, which does not change: remove --follow");
        let metadata = path.metadata().with_context(|| format!("cannot read {name}"))?;
        ensure!(
            metadata.is_file(),
            "{name} is not a regular file: specify the RDB file itself, such as dump.rdb"
        );
        let file = File::open(&path).with_context(|| format!("cannot read {name}"))?;
        note(&format!("Reading {name} ({}).", human::bytes(metadata.len())));
        let mut streams = BTreeMap::new();
        let mut values = BTreeMap::new();
        let mut inventory = Inventory::default();
        let visit = |Record { database, key, deadline, value }| {
            let key = Key { database: database.try_into().unwrap_or(u32::MAX), name: Name(key) };
            let deadline = deadline.map(approx_time);
            match value {
                _ if !databases.selects(key.database) => drop(inventory.other_databases.insert(key.database)),
                _ if !arguments.selects(&key.name.0) => {}
                Value::Plain(_) | Value::Other(_) if has_expired(deadline) => {}
                Value::Other(kind) => inventory.add_other(key, kind),
                Value::Plain(location) if arguments.values => {
                    values.insert(key, StoredValue { location, deadline });
                }
                Value::Plain(location) => {
                    inventory.add_other(key, StoredValue { location, deadline }.kind().name())
                }
                Value::Stream(_) if has_expired(deadline) => inventory.expired.push(key),
                Value::Stream(mut stream) => {
                    stream.groups.sort_by(|one, other| one.name.cmp(&other.name));
                    streams.insert(key, (stream, deadline));
                }
            }
        };
        let info =
            rivermark_rdb::scan(BufReader::with_capacity(READ_BUFFER_BYTES, &file), metadata.len(), visit)
                .map_err(|error| anyhow!("{name} {error}. {}", advice(&error, &name)))?;
        if let Some(saved) = info.saved {
            let age = time((local_ms() - approx_time(saved).ms).max(0) as f64 / 1000.0);
            note(&format!("The file was saved {age} ago, and does not contain later writes."));
        }
        if info.is_from_cluster {
            note(
                "The file has the keys of only one cluster node. Import the other primaries' files as well.",
            );
        }
        inventory.values = values.keys().cloned().collect();
        inventory.streams = streams.keys().cloned().collect();
        Ok(Self { path, file, streams, values, info, inventory, opened_ms: local_ms() })
    }

    pub fn has(&self, key: &Key) -> bool {
        self.unexpired(key).is_some()
    }

    fn unexpired(&self, key: &Key) -> Option<&(StoredStream, Option<ApproxTime>)> {
        self.streams.get(key).filter(|(_, deadline)| !has_expired(*deadline))
    }

    pub fn stream(&self, key: &Key) -> Option<Stream> {
        let (stored, deadline) = self.unexpired(key)?;
        let group = |group: &rivermark_rdb::Group<'_>| Group {
            cursor: group.last_id,
            entries_read: match group.entries_read {
                EntriesRead::Count(count) => Some(count.min(stored.entries_added)),
                EntriesRead::Unknown | EntriesRead::NotCounted => None,
            },
            consumers: group.consumers.len() as u64,
            pending: (group.pending.len() + group.released.len()) as u64,
        };
        let summary = Summary {
            length: stored.nodes.iter().map(|node| u64::from(node.live)).sum(),
            oldest: stored.nodes.first().map(|node| node.first),
            newest: stored.nodes.last().map(|node| node.last),
            last_id: stored.last_id,
            counters: Some(Counters { added: stored.entries_added, max_deleted: stored.max_deleted_id }),
            idempotence: stored.idempotence.as_ref().map(|known| (known.duration_s, known.ids_max)),
            groups: stored.groups.iter().map(|own| (Name(own.name.to_vec()), group(own))).collect(),
            ..Summary::default()
        };
        let producers = stored.idempotence.iter().flat_map(|known| &known.producers);
        Some(Stream {
            summary,
            deadline: *deadline,
            entry_bytes: stored.nodes.first().map_or(0, |node| (node.bytes / node.live) as usize),
            idempotent_ids: producers.map(|producer| producer.ids.len() as u64).sum(),
        })
    }

    pub fn page(&self, key: &Key, request: &PageRequest) -> Result<Page> {
        let nodes = self.streams.get(key).map_or(&[][..], |(stored, _)| &stored.nodes);
        let nodes = &nodes[nodes.partition_point(|node| node.last < *request.span.start())..];
        let mut nodes = nodes[..nodes.partition_point(|node| node.first <= *request.span.end())].iter();
        let is_forward = request.order == Order::OldestFirst;
        let mut entries = Vec::new();
        let mut bytes = 0;
        while let Some(node) = if is_forward { nodes.next() } else { nodes.next_back() } {
            let mut node_entries = self.entries(node)?;
            if !is_forward {
                node_entries.reverse();
            }
            for entry in node_entries.into_iter().filter(|entry| request.span.contains(&entry.id)) {
                bytes += entry.bytes();
                entries.push(entry);
                if entries.len() >= request.count || bytes >= request.bytes {
                    return Ok(Page { entries, is_last: false });
                }
            }
        }
        Ok(Page { entries, is_last: true })
    }

    fn entries(&self, node: &NodeLocation) -> Result<Vec<Entry>> {
        let mut bytes = vec![0; node.bytes as usize];
        let name = self.path.display();
        let read = self.file.read_exact_at(&mut bytes, node.offset);
        read.map_err(|error| Fault::Refused(format!("cannot read {name}: {error}")))?;
        let entries =
            node.entries(&bytes).map_err(|_| Fault::Refused(format!("{name} changed during the import")))?;
        Ok(entries.into_iter().map(|(id, fields)| Entry { id, fields }).collect())
    }

    pub fn group_details(&self, key: &Key, name: &Name) -> GroupDetails {
        let groups = self.streams.get(key).map_or(&[][..], |(stored, _)| &stored.groups);
        let Ok(index) = groups.binary_search_by_key(&&name.0[..], |group| &group.name) else {
            return GroupDetails::default();
        };
        let group = &groups[index];
        let consumers: Vec<Name> =
            group.consumers.iter().map(|consumer| Name(consumer.name.to_vec())).collect();
        let owned = group.pending.iter().map(|pending| {
            let owner = consumers[pending.consumer].clone();
            let delivered = approx_time(pending.delivery_time);
            // The target accepts no delivery time in the future, which a server with a fast clock may have written.
            let delivered = Some(ApproxTime { ms: delivered.ms.min(self.opened_ms), ..delivered });
            (pending.id, Pending { owner, delivered, deliveries: pending.delivery_count })
        });
        let released = group.released.iter().map(|released| {
            (
                released.id,
                Pending { owner: Name(Vec::new()), delivered: None, deliveries: released.delivery_count },
            )
        });
        GroupDetails { pending: owned.chain(released).collect(), consumers: consumers.into_iter().collect() }
    }
}

fn approx_time(time: UnixMillis) -> ApproxTime {
    ApproxTime { ms: time.get().try_into().unwrap_or(i64::MAX), uncertainty_ms: 0 }
}

fn has_expired(deadline: Option<ApproxTime>) -> bool {
    deadline.is_some_and(|deadline| deadline.ms <= local_ms())
}

/// `file` is quoted for a shell.
fn advice(error: &FileError, file: &str) -> String {
    let advice = match error {
        FileError::Compressed { codec } => {
            return format!("Decompress it first: tail -c +8 < {file} | {codec} -d > plain.rdb");
        }
        FileError::NotRdb => {
            "If it is compressed, decompress it first. For a Rivermark backup, use `rivermark restore`. For an \
             append-only file, start a redis-server on a copy of it, and import from there"
        }
        FileError::Unreadable(_) | FileError::Truncated | FileError::Damaged { .. } => {
            "Use another copy of the file"
        }
        FileError::SlotImport => "Save it again when the migration has finished",
        FileError::UnknownType { .. } | FileError::AppendOnly => {
            "Start a redis-server on a copy of the data directory, and import from there"
        }
    };
    advice.to_owned()
}
