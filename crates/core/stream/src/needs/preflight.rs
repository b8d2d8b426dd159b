//! Reads the jobs that a batch may trim, before it is proposed. Groups copy them, and a committed trim that found one damaged would
//! stop its shard. If the log has recorded the damage first, the job is lost and the trim succeeds.

use bytes::Bytes;
use rivermark_commands::command::{QueueCommand, TrimKeep};
use rivermark_commands::{Batch, BlobResult, Blobs, CachedOnly, Command, Part, Preflight};
use rivermark_types::{EntryId, StreamKey};

use super::demand::{Demands, delivered_parts};
use super::lost::record_of_damage;
use crate::alarms::Alarm;
use crate::commands::{self, transaction};
use crate::machine::Machine;
use crate::queues::DUE_MAX;
use crate::stream::Stream;

/// More bytes of jobs than retention removes in all batches that can be in flight.
const RETENTION_BYTES: u64 = 8 << 20;

/// How far the front of a stream may be trimmed.
#[derive(Clone, Copy)]
enum Bound {
    Below(EntryId),
    Entries(u64),
    /// Of the blocks that have jobs.
    Bytes(u64),
}

struct Scan {
    bound: Bound,
    from: Option<EntryId>,
    /// The ids of the section or the block that is being read.
    current: (EntryId, EntryId),
}

struct StreamCheck {
    key: StreamKey,
    stream: Stream,
    scans: Vec<Scan>,
    found_damage: bool,
}

pub(crate) struct JobCheck(Vec<StreamCheck>);

impl JobCheck {
    /// `None` if all those jobs are in memory.
    pub fn of(machine: &Machine, payload: &Bytes, in_flight: u64, blobs: &dyn Blobs) -> Option<Self> {
        let (keyspace, blobs) = (&machine.keyspace, &CachedOnly(blobs));
        if keyspace.usage().cold_bytes == 0 || keyspace.alarms().is_empty() {
            return None;
        }
        let batch = Batch::decode(payload).ok()?;
        let commands: Vec<Command> =
            batch.parts.iter().flat_map(|part| part.iter().map_while(Result::ok)).collect();
        let view = &machine.view(batch.stamp, blobs);
        let (parts, mut demands) = (delivered_parts(view, &commands).unwrap_or_default(), Demands::default());
        commands.iter().for_each(|command| commands::demand(view, &mut demands, command));
        parts.iter().for_each(|part| transaction::demand(view, &mut demands, &part.steps));
        keyspace
            .alarms()
            .due(Alarm::Retention, view.now)
            .take(DUE_MAX)
            .for_each(|key| demands.on(key).runs_retention = true);
        let checks = demands.by_key.iter().filter_map(|(key, demand)| {
            let stream = keyspace.get(key).filter(|stream| stream.groups.have_policies())?;
            let trims = demand.trims.iter().map(|(trim, _)| match trim.keep {
                TrimKeep::MinId(min) => Bound::Below(min),
                TrimKeep::MaxLength(max) => {
                    Bound::Entries((stream.length() + demand.appended + in_flight).saturating_sub(max))
                }
            });
            let bounds = trims.chain(demand.runs_retention.then_some(Bound::Bytes(RETENTION_BYTES)));
            let first = stream.first_id();
            let mut scans: Vec<_> =
                bounds.map(|bound| Scan { bound, from: Some(first), current: (first, first) }).collect();
            scans.retain_mut(|scan| scan.read(stream, blobs).is_err());
            (!scans.is_empty()).then(|| StreamCheck {
                key: key.detached(),
                stream: stream.clone(),
                scans,
                found_damage: false,
            })
        });
        Some(Self(checks.collect())).filter(|check| !check.0.is_empty())
    }
}

impl Scan {
    fn read(&mut self, stream: &Stream, blobs: &dyn Blobs) -> BlobResult<()> {
        let mut cursor = stream.entries.blocks.cursor(blobs);
        while let Some(job) = self.from.and_then(|from| stream.first_job_to_copy(from)) {
            let mut known = stream.policy.iter().flat_map(|state| &state.damaged);
            if let Some((_, last)) = known.find(|(first, last)| (*first..=*last).contains(&job)) {
                self.from = last.successor();
                continue;
            }
            if matches!(self.bound, Bound::Entries(0) | Bound::Bytes(0))
                || matches!(self.bound, Bound::Below(min) if job >= min)
            {
                break;
            }
            let section = stream.entries.blocks.summaries_from(&job).find(|summary| summary.last >= job);
            self.current = (job, section.map_or(job, |summary| summary.last));
            let Some(row) = cursor.find(job)? else {
                self.from = job.successor();
                continue;
            };
            if matches!(self.bound, Bound::Entries(count) if stream.entries.count_before(row.first, count, blobs) >= count)
            {
                break;
            }
            self.current = (job, row.last);
            row.block.get(blobs)?;
            if let Bound::Bytes(left) = &mut self.bound {
                *left = left.saturating_sub(row.bytes.into());
            }
            self.from = row.last.successor();
        }
        Ok(())
    }
}

impl Preflight for JobCheck {
    fn read(&mut self, blobs: &dyn Blobs) -> BlobResult<()> {
        for StreamCheck { stream, scans, .. } in &mut self.0 {
            while let Some(scan) = scans.last_mut() {
                scan.read(stream, blobs)?;
                scans.pop();
            }
        }
        Ok(())
    }

    fn skip_damaged(&mut self) {
        let Some(check) = self.0.iter_mut().find(|check| !check.scans.is_empty()) else { return };
        let Some(&Scan { from, current, .. }) = check.scans.last() else { return };
        check.found_damage = true;
        check.stream.change_policy(|state| {
            state.suspended_since.get_or_insert_default();
            match state.damaged.last_mut().filter(|(_, last)| last.successor() == from) {
                // No job lies between the two.
                Some((_, last)) => *last = current.1,
                None => state.damaged.push(current),
            }
        });
    }

    fn finish(&self) -> Option<Part> {
        record_of_damage(self.0.iter().filter(|check| check.found_damage).filter_map(|check| {
            Some(QueueCommand::SetDamaged {
                key: check.key.clone(),
                ranges: check.stream.policy.as_ref()?.damaged.clone(),
            })
        }))
    }
}
