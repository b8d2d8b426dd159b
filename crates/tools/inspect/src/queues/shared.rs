//! Counts the jobs of each queue in the keys that all queues of Celery or Sidekiq share.

use std::collections::BTreeMap;

use bytes::Bytes;
use rivermark_stream::Machine;
use rivermark_stream::inspect::KeyView;
use rivermark_stream::inspect::libraries::Contents;
use rivermark_types::{StreamKey, UnixMillis};
use serde::Deserialize;
use serde::de::IgnoredAny;

/// Parsing this much takes about two milliseconds. Beyond it, counts are unknown.
const PARSED_BYTES_MAX: u64 = 2 << 20;

/// The jobs of one queue in one key.
#[derive(Clone, Copy, Default)]
pub(super) struct Share {
    pub all: u64,
    /// Those of them that wait for their time.
    pub not_due: u64,
}

/// By the name of the queue.
type Shares = BTreeMap<Bytes, Share>;

pub(super) struct SharedKeys<'a> {
    machine: &'a Machine,
    now: UnixMillis,
    bytes_left: u64,
    /// `None` for a key that is too large.
    counted: BTreeMap<StreamKey, Option<Shares>>,
}

/// A job of Sidekiq, or its record of one that runs.
#[derive(Deserialize)]
struct SidekiqJob {
    queue: String,
}

#[derive(Deserialize)]
struct CeleryMessage {
    #[serde(default)]
    headers: CeleryHeaders,
}

#[derive(Default, Deserialize)]
struct CeleryHeaders {
    eta: Option<IgnoredAny>,
}

impl<'a> SharedKeys<'a> {
    pub fn new(machine: &'a Machine, now: UnixMillis) -> Self {
        Self { machine, now, bytes_left: PARSED_BYTES_MAX, counted: BTreeMap::new() }
    }

    /// `None` if that is unknown. `prefix` is the library's.
    pub fn share(
        &mut self,
        view: KeyView<'_>,
        contents: Contents,
        prefix: &[u8],
        queue: &Bytes,
    ) -> Option<Share> {
        if !self.counted.contains_key(view.key) {
            let mut shares = Shares::new();
            let counted = match contents {
                Contents::SharedProcesses => self.count_processes(view, prefix, &mut shares),
                _ => self.count(view, contents, &mut shares),
            };
            self.counted.insert(view.key.clone(), counted.map(|()| shares));
        }
        Some(self.counted[view.key].as_ref()?.get(queue).copied().unwrap_or_default())
    }

    fn count_processes(&mut self, processes: KeyView<'_>, prefix: &[u8], shares: &mut Shares) -> Option<()> {
        self.bytes_left = self.bytes_left.checked_sub(processes.bytes())?;
        for process in processes.members_from(0) {
            let work =
                StreamKey::new(processes.key.database(), [prefix, &process.value, b":work"].concat().into());
            if let Some(view) = self.machine.key_view(&work, self.now) {
                self.count(view, Contents::SharedProcesses, shares)?;
            }
        }
        Some(())
    }

    fn count(&mut self, view: KeyView<'_>, contents: Contents, shares: &mut Shares) -> Option<()> {
        self.bytes_left = self.bytes_left.checked_sub(view.bytes())?;
        let now_seconds = self.now.get() as f64 / 1000.0;
        for member in view.members_from(0) {
            let job = if contents == Contents::SharedReserved {
                // A message, its exchange, and its routing key, for which Celery uses the queue's name.
                let parsed = serde_json::from_slice::<(CeleryMessage, IgnoredAny, String)>(&member.value);
                parsed.map(|(message, _, queue)| (queue, message.headers.eta.is_some()))
            } else {
                let parsed = serde_json::from_slice::<SidekiqJob>(&member.value);
                parsed.map(|job| (job.queue, member.score.is_some_and(|due| due > now_seconds)))
            };
            if let Ok((queue, is_not_due)) = job {
                let share = shares.entry(queue.into()).or_default();
                share.all += 1;
                share.not_due += u64::from(is_not_due);
            }
        }
        Some(())
    }
}
