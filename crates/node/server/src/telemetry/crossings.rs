//! Remembers the commands that got CROSSSLOT. A job queue may hide the error, or store it in a job that has failed.

use std::time::Duration;

use parking_lot::Mutex;
use rivermark_cluster::Topology;
use rivermark_types::StreamKey;
use tokio::time::Instant;

const REMEMBERED_FOR: Duration = Duration::from_secs(10 * 60);
/// The names are only shown to an operator.
const NAME_BYTES_MAX: usize = 128;

#[derive(Debug, Default)]
pub struct Crossings(Mutex<Option<Crossing>>);

/// The latest command that got CROSSSLOT.
#[derive(Clone, Debug)]
pub struct Crossing {
    pub command: &'static str,
    /// `None` for a script that needs all keys, as KEYS does.
    pub names: Option<[Vec<u8>; 2]>,
    /// How many there were, without a pause of ten minutes.
    pub count: u64,
    at: Instant,
}

impl Crossings {
    /// Records a command that needs one shard, if its keys are on several.
    pub fn check<'a>(
        &self,
        command: &'static str,
        keys: impl IntoIterator<Item = &'a StreamKey>,
        topology: &Topology,
    ) {
        let mut keys = keys.into_iter();
        let Some(first) = keys.next() else { return };
        let shard = topology.shard_of(first.slot());
        if let Some(other) = keys.find(|key| topology.shard_of(key.slot()) != shard) {
            self.record(command, Some([first.name(), other.name()]));
        }
    }

    pub fn record(&self, command: &'static str, names: Option<[&[u8]; 2]>) {
        let names = names.map(|names| names.map(|name| name[..name.len().min(NAME_BYTES_MAX)].to_vec()));
        let mut latest = self.0.lock();
        let earlier = latest.as_ref().filter(|it| it.is_recent()).map_or(0, |it| it.count);
        *latest = Some(Crossing { command, names, count: earlier + 1, at: Instant::now() });
    }

    /// `None` ten minutes after it.
    pub fn latest(&self) -> Option<Crossing> {
        self.0.lock().clone().filter(Crossing::is_recent)
    }

    pub fn reset(&self) {
        *self.0.lock() = None;
    }
}

impl Crossing {
    fn is_recent(&self) -> bool {
        self.at.elapsed() < REMEMBERED_FOR
    }
}
