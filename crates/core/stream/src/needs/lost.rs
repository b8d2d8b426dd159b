//! Keeps commands out of the log that would need entries which no replica can read. Once committed, such a command stops its
//! shard, because no replica can apply or skip it.
//!
//! The leader decides by a state that lacks the batches in flight, so it also refuses what would need them soon: a group that
//! has yet to pass the lost entries gets none at all, and no group can be put before them.

use rivermark_commands::command::{
    GroupStart, QueueCommand, References, Step, Transaction, Trim, TrimKeep, TrimPrecision, XGroupCreate,
    XGroupSetId,
};
use rivermark_commands::query::Direction;
use rivermark_commands::{BlobLocation, Blobs, CachedOnly, Command, Part, PartBuilder};
use rivermark_types::limits::{BATCH_COMMANDS_MAX, BATCHES_IN_FLIGHT_MAX};
use rivermark_types::{EntryId, SessionId, StreamKey, versions};

use super::demand::{Demand, Demands};
use crate::commands::transaction;
use crate::machine::Machine;
use crate::queries::View;
use crate::stream::Stream;
use crate::stream::entries::Span;
use crate::stream::group::Group;
use crate::stream::section::Summary;
use crate::stream::trim::removed_max;

/// How many entries the batches in flight may add.
const IN_FLIGHT_MAX: u64 = (BATCHES_IN_FLIGHT_MAX * BATCH_COMMANDS_MAX) as u64;

impl Machine {
    /// The commands that tell groups which of their jobs a trim must not try to copy, unless the log has recorded that already.
    pub fn unrecorded_damage(&self, lost: &[BlobLocation]) -> Option<Part> {
        let missing = lost.chunk_by(|one, next| one.key == next.key).filter_map(|same| {
            let (key, ranges): (_, Vec<_>) =
                (&same[0].key, same.iter().map(|lost| (lost.first, lost.last)).collect());
            let stream = self.keyspace.get(key).filter(|_| self.version() >= versions::ACCOUNTS)?;
            let is_missing = stream.policy.as_ref().is_none_or(|state| state.damaged != ranges);
            is_missing.then(|| QueueCommand::SetDamaged { key: key.clone(), ranges })
        });
        record_of_damage(missing)
    }

    /// The part with [`Command::Refused`] in place of each command, or step of a transaction, that may need lost entries.
    /// `lost` is in the order of keys. The part must be valid.
    pub fn refuse_lost(&self, part: &Part, lost: &[BlobLocation], blobs: &dyn Blobs) -> Part {
        let blobs = CachedOnly(blobs);
        let screen = Screen { view: self.view(self.last_stamp, &blobs), lost };
        let mut screened = PartBuilder::new(part.session, part.first_sequence, part.acknowledged_below);
        let mut commands = part.iter();
        while let Some(Ok(command)) = commands.next() {
            let route = commands.take_route().unwrap_or_default();
            if screen.creates_existing_group(&command) {
                screened.push_routed(&route, &command);
            } else if let Step::Command(command) = screen.step(Step::Command(command)) {
                screened.push_routed(&route, &command);
            }
        }
        screened.finish()
    }
}

pub(super) fn record_of_damage(commands: impl Iterator<Item = QueueCommand>) -> Option<Part> {
    let mut part = PartBuilder::new(SessionId::NONE, 0, 0);
    commands.take(BATCH_COMMANDS_MAX).for_each(|command| part.push(&command.into()));
    Some(part.finish()).filter(|part| part.count > 0)
}

struct Screen<'a> {
    view: View<'a>,
    lost: &'a [BlobLocation],
}

impl Screen<'_> {
    /// Programs do that whenever they start, and expect BUSYGROUP. In a transaction, an earlier step may destroy the group.
    fn creates_existing_group(&self, command: &Command) -> bool {
        let Command::XGroupCreate(XGroupCreate { target, .. }) = command else { return false };
        self.view.get(&target.key).is_some_and(|stream| stream.group(&target.group).is_some())
    }

    /// A command stays a command.
    fn step(&self, mut step: Step) -> Step {
        if let Step::Command(command) = &mut step
            && command.change_transaction(|transaction| self.transaction(transaction))
        {
            return step;
        }
        self.needed_by(&step).map_or(step, refusal)
    }

    fn transaction(&self, transaction: &mut Transaction) {
        transaction.steps =
            std::mem::take(&mut transaction.steps).into_iter().map(|step| self.step(step)).collect();
    }

    fn needed_by(&self, step: &Step) -> Option<&BlobLocation> {
        // Its sender has no other copy. The stream is suspended, and then takes it without reading anything.
        if matches!(step, Step::Command(Command::Queue(command)) if command.carries_letter()) {
            return None;
        }
        // A read that follows would be judged by the former cursor.
        if let Step::Command(
            Command::XGroupCreate(XGroupCreate { target, start: GroupStart::After(cursor), .. })
            | Command::XGroupSetId(XGroupSetId { target, start: GroupStart::After(cursor), .. }),
        ) = step
        {
            return self.lost_of(&target.key, |_, lost| *cursor < lost.last);
        }
        let mut demands = Demands::default();
        transaction::demand(&self.view, &mut demands, std::slice::from_ref(step));
        demands.add_policies(&self.view);
        let Demands { by_key, copied, .. } = demands;
        // Under another key, the entries would not be known as lost.
        let copied = copied.into_iter().find_map(|key| self.lost_of(key, |_, _| true));
        copied.or_else(|| {
            by_key
                .iter()
                .find_map(|(key, demand)| self.lost_of(key, |stream, lost| self.needs(stream, demand, lost)))
        })
    }

    fn lost_of(
        &self,
        key: &StreamKey,
        is_needed: impl Fn(&Stream, &BlobLocation) -> bool,
    ) -> Option<&BlobLocation> {
        let stream = self.view.get(key).filter(|stream| stream.entries.blocks.totals().cold_bytes > 0)?;
        let from_key = &self.lost[self.lost.partition_point(|lost| lost.key < *key)..];
        let mut of_key = from_key.iter().take_while(|lost| lost.key == *key);
        of_key.find(|lost| lost.last >= stream.first_id() && is_needed(stream, lost))
    }

    fn needs(&self, stream: &Stream, demand: &Demand<'_>, lost: &BlobLocation) -> bool {
        let (blocks, range) = (&stream.entries.blocks, lost.first..=lost.last);
        let has_tail = blocks
            .tail()
            .is_some_and(|tail| tail.block.fresh().is_none() && range.contains(&tail.first_live));
        let has_last_section =
            blocks.summaries().next_back().is_some_and(|(_, last)| may_be_lost(last, lost));
        let reads = |span: &Span| match span {
            Span { from: EntryId::MIN, count: 1, direction: Direction::Forward, .. } => {
                lost.first <= stream.first_id()
            }
            Span { to: EntryId::MAX, count: 1, direction: Direction::Backward, .. } => has_tail,
            _ => span.from <= lost.last && lost.first <= span.to,
        };
        let has_pending = |name| {
            stream
                .group(name)
                .is_some_and(|group| group.pending.range(&lost.first, &lost.last).next().is_some())
        };
        demand.reads_everything
            || (demand.appended > 0 && stream.has_full_error() && !stream.is_suspended())
            || (has_tail && (demand.changes_tail || demand.last_id.is_some_and(|id| id < lost.last)))
            || (has_last_section && (demand.changes_tail || demand.deleted > 0))
            || demand.ids.iter().any(|ids| ids.iter().any(|id| range.contains(id)))
            || demand.spans.iter().any(reads)
            || demand
                .deliveries
                .keys()
                .any(|name| stream.group(name).is_some_and(|group| group.last_id < lost.last))
            || demand.pending_reads.iter().any(|(name, _)| has_pending(name))
            || demand.trims.iter().any(|(trim, _)| self.trim_needs(stream, trim, lost))
    }

    fn trim_needs(&self, stream: &Stream, trim: &Trim, lost: &BlobLocation) -> bool {
        // These counts may be too high, never too low.
        let count = |from, to| stream.entries.count_between(from, to, u64::MAX, self.view.blobs);
        let (up_to_last, from_first) = (count(EntryId::MIN, lost.last), count(lost.first, EntryId::MAX));
        let (ends_before, ends_after) = match trim.keep {
            TrimKeep::MinId(min) => (min <= lost.first, min > lost.last),
            TrimKeep::MaxLength(max) => {
                let kept =
                    if trim.references == References::Acknowledged { stream.length() } else { from_first };
                (kept + IN_FLIGHT_MAX <= max, stream.length() - up_to_last >= max)
            }
        };
        let has_section = stream
            .entries
            .blocks
            .summaries_from(&lost.first)
            .take(2)
            .any(|summary| may_be_lost(summary, lost));
        let is_unread = trim.references == References::Keep
            && match trim.precision {
                TrimPrecision::Exact => ends_after,
                TrimPrecision::Blocks { .. } => {
                    !has_section || (ends_after && removed_max(trim, self.view.settings) >= up_to_last)
                }
            };
        // Until the log has recorded the damage, groups would try to copy their jobs.
        let is_recorded = stream.policy.as_ref().is_some_and(|state| state.is_damaged(lost.first, lost.last));
        let copies = |group: &Group| {
            group.keeps_trimmed() && group.jobs_in_stream(&lost.first, &lost.last).next().is_some()
        };
        !ends_before && (!is_unread || (!is_recorded && stream.groups.values().any(|group| copies(group))))
    }
}

fn refusal(lost: &BlobLocation) -> Step {
    Step::Command(Command::Refused(lost.first, lost.last))
}

/// If all its entries are lost, that may be because the section itself is.
fn may_be_lost(summary: &Summary, lost: &BlobLocation) -> bool {
    summary.section.fresh().is_none() && lost.first <= summary.first_live && summary.last <= lost.last
}
