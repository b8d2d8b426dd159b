//! A stream whose entries the test knows, and the history files that hold them.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;
use std::sync::LazyLock;

use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use rivermark_tests::resp::encode;
use rivermark_tests::{Cluster, Connection, Reply};

use rivermark_tests::keys::run;

pub const VALUE_BYTES: u64 = 1000;
/// Entries in a pipeline or a reply.
const BATCH: usize = 200;

/// Values do not compress, so files hold them as they are.
static NOISE: LazyLock<Vec<u8>> = LazyLock::new(|| {
    let mut bytes = vec![0; 256 * VALUE_BYTES as usize];
    StdRng::seed_from_u64(0).fill_bytes(&mut bytes);
    bytes
});

/// Entry `n` has the id `n-0`, and a value that follows from the key and `n`.
pub struct Stream {
    pub key: &'static str,
    pub live: BTreeSet<u64>,
    pub last: u64,
}

impl Stream {
    pub fn new(key: &'static str) -> Self {
        Self { key, live: BTreeSet::new(), last: 0 }
    }

    /// The beginning of a value, which no other has.
    fn label(&self, number: u64) -> String {
        format!("<{} {number}>", self.key)
    }

    fn value(&self, number: u64) -> Vec<u8> {
        let mut value = self.label(number).into_bytes();
        let start = (number % 256 * VALUE_BYTES) as usize;
        value.extend_from_slice(&NOISE[start + value.len()..start + VALUE_BYTES as usize]);
        value
    }

    /// Adds entries through the first node.
    pub fn add(&mut self, cluster: &Cluster, count: u64) {
        assert_eq!(self.try_add(cluster, count), Ok(()));
    }

    /// Stops after the first pipeline with a refusal, and returns that.
    pub fn try_add(&mut self, cluster: &Cluster, count: u64) -> Result<(), String> {
        let mut connection = cluster.connect(0);
        let numbers: Vec<u64> = (self.last + 1..=self.last + count).collect();
        for batch in numbers.chunks(BATCH) {
            let mut request = Vec::new();
            let mut result = Ok(());
            for number in batch {
                let id = format!("{number}-0");
                let value = self.value(*number);
                request.extend_from_slice(&encode(&[
                    b"XADD",
                    self.key.as_bytes(),
                    id.as_bytes(),
                    b"f",
                    &value,
                ]));
            }
            connection.send(&request).expect("the node takes it");
            for number in batch {
                self.last = *number;
                match connection.reply().expect("a reply") {
                    Reply::Error(text) => result = result.and(Err(text)),
                    _ => drop(self.live.insert(*number)),
                }
            }
            result?;
        }
        Ok(())
    }

    pub fn trim_before(&mut self, cluster: &Cluster, number: u64) {
        let trimmed = self.live.range(..number).count() as i64;
        let reply = ok(&mut cluster.connect(0), &format!("XTRIM {} MINID {number}", self.key));
        assert_eq!(reply, Reply::Integer(trimmed));
        self.live = self.live.split_off(&number);
    }

    /// Checks that a reply is the list of these entries.
    #[track_caller]
    pub fn assert_entries<'a>(&self, reply: &Reply, numbers: impl IntoIterator<Item = &'a u64>) {
        let mut entries = reply.items().iter();
        for number in numbers {
            let entry = entries.next().unwrap_or_else(|| panic!("{}: entry {number} is missing", self.key));
            let fields = Reply::Array(vec![Reply::Bulk(b"f".to_vec()), Reply::Bulk(self.value(*number))]);
            let expected = [Reply::Bulk(format!("{number}-0").into_bytes()), fields];
            assert!(entry.items() == expected, "{}: {entry:?} instead of entry {number}", self.key);
        }
        assert_eq!(entries.next(), None, "{}: too many entries", self.key);
    }

    /// Reads the whole stream through a node.
    pub fn verify(&self, cluster: &Cluster, node: u16) {
        let mut connection = cluster.connect(node);
        let key = self.key;
        let mut after = 0;
        for batch in Vec::from_iter(self.live.iter().copied()).chunks(BATCH).chain([&[][..]]) {
            self.assert_entries(
                &ok(&mut connection, &format!("XRANGE {key} ({after}-0 + COUNT {BATCH}")),
                batch,
            );
            after = batch.last().copied().unwrap_or(after);
        }
        assert_eq!(ok(&mut connection, &format!("XLEN {key}")), Reply::Integer(self.live.len() as i64));
    }

    /// Creates a group, and reads the whole stream with it. The entries stay pending.
    pub fn deliver(&self, cluster: &Cluster, group: &str) {
        ok(&mut cluster.connect(0), &format!("XGROUP CREATE {} {group} 0", self.key));
        self.read_with(cluster, group, |_, _| {});
    }

    /// Reads the whole stream with a group that is at its beginning, and calls `then` after each batch.
    pub fn read_with(&self, cluster: &Cluster, group: &str, then: impl Fn(&mut Connection, &[u64])) {
        let mut connection = cluster.connect(0);
        let read = format!("XREADGROUP GROUP {group} worker COUNT {BATCH} STREAMS {} >", self.key);
        for batch in Vec::from_iter(self.live.iter().copied()).chunks(BATCH) {
            self.assert_entries(&ok(&mut connection, &read).items()[0].items()[1], batch);
            then(&mut connection, batch);
        }
        assert_eq!(ok(&mut connection, &read), Reply::NilArray);
    }

    /// The newest history file of a node in which an entry is intact, and the position of its value.
    pub fn find(&self, cluster: &Cluster, node: u16, number: u64) -> Option<(PathBuf, usize)> {
        let label = regex::escape(&self.label(number));
        let value = self.value(number);
        let label = regex::bytes::Regex::new(&label).expect("a pattern");
        history_files(cluster, node).into_iter().rev().find_map(|path| {
            let bytes = fs::read(&path).ok()?;
            let at = label
                .find_iter(&bytes)
                .map(|found| found.start())
                .find(|at| bytes[*at..].starts_with(&value))?;
            Some((path, at))
        })
    }
}

/// Sends a command that must succeed.
#[track_caller]
pub fn ok(connection: &mut Connection, line: &str) -> Reply {
    let reply = run(connection, line);
    assert!(!reply.is_error(), "{line}: {reply:?}");
    reply
}

pub fn save(cluster: &Cluster, node: u16) {
    ok(&mut cluster.connect(node), "SAVE");
}

/// The history files of all shards of a node, each shard's in the order of their blobs.
pub fn history_files(cluster: &Cluster, node: u16) -> Vec<PathBuf> {
    files_with_extension(cluster, node, "history")
}

pub fn remove_replay_copies(cluster: &Cluster, node: u16) {
    for path in files_with_extension(cluster, node, "replay") {
        fs::remove_file(path).expect("a file of the node");
    }
}

fn files_with_extension(cluster: &Cluster, node: u16, extension: &str) -> Vec<PathBuf> {
    let list = |directory: PathBuf| {
        fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path())
    };
    let shards = list(cluster.data().join(format!("node-{}/entries", node + 1)));
    let mut files: Vec<PathBuf> =
        shards.flat_map(list).filter(|path| path.extension().is_some_and(|end| end == extension)).collect();
    files.sort();
    files
}

pub fn history_bytes(cluster: &Cluster, node: u16) -> u64 {
    history_files(cluster, node)
        .iter()
        .filter_map(|path| fs::metadata(path).ok())
        .map(|file| file.len())
        .sum()
}

/// The field `lost` of a group's account.
pub fn lost_in(account: &Reply) -> Option<Reply> {
    let pair = account.items().chunks(2).find(|pair| pair[0].text().as_deref() == Some("lost"));
    pair.map(|pair| pair[1].clone())
}
