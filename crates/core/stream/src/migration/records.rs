//! The slot map and the slot image as records of a snapshot. A shard that has never seen a migration has no such records.

use std::iter::once;
use std::sync::Arc;

use bytes::Bytes;
use rivermark_commands::codec::{Reader, WireValue, wire_struct};
use rivermark_commands::command::SlotMap;
use rivermark_types::{BlobId, StreamKey, UnixMillis, versions};

use super::{DetachedSlots, ImageHead, MigrationState};
use crate::bounds::{Bounds, contains};
use crate::keyspace::Keyspace;
use crate::keyspace::object::Object;
use crate::outbox::held::{HeldDeadLetter, HeldDeadLetters};
use crate::snapshot::RestoreError;
use crate::snapshot::record::{Record, tag};
use crate::snapshot::stream_records::snapshot_records;
use crate::version::Version;

#[derive(Default, PartialEq)]
struct MigrationHead {
    slot_epoch: u64,
    last_attach: u64,
    map: Option<SlotMap>,
}

wire_struct! {
    MigrationHead { slot_epoch, last_attach, map }
    ImageHead { id, slots, stamp, last_blob, leases_held_until, move_balance, settings, cluster }
}

/// These records follow the shard's own streams, because the streams after them belong to the image.
pub(crate) fn migration_records(
    migration: &MigrationState,
    slot_epoch: u64,
    version: Version,
) -> impl Iterator<Item = Record<'_>> {
    let head = MigrationHead {
        slot_epoch,
        last_attach: migration.last_attach,
        map: migration.map.as_deref().cloned(),
    };
    let head = (head != MigrationHead::default()).then(|| Record::of(tag::MIGRATION, &head));
    head.into_iter().chain(migration.image.iter().flat_map(move |image| {
        let head = Record::of(tag::SLOT_IMAGE, &(image.head.clone(), image.keyspace.version()));
        let letters = image.letters.iter().map(|letter| Record::of(tag::IMAGE_DEAD_LETTER, &letter.part));
        let streams =
            image.keyspace.objects().flat_map(move |(key, object)| snapshot_records(key, object, version));
        let removed =
            image.keyspace.removed_keys.iter().map(|removed| Record::of(tag::IMAGE_REMOVED_KEYS, removed));
        let script_time =
            (image.script_time_us > 0).then(|| Record::of(tag::IMAGE_SCRIPT_TIME, &image.script_time_us));
        let merged =
            image.keyspace.merged.pages().map(|page| Record::of(tag::IMAGE_MERGED_COLLECTIONS, &page));
        once(head).chain(script_time).chain(removed).chain(merged).chain(letters).chain(streams)
    }))
}

#[derive(Debug, Default)]
pub(crate) struct MigrationRestore {
    slot_epoch: u64,
    migration: MigrationState,
    image: Option<DetachedSlots>,
}

/// The shard-wide values that those of an image cannot exceed.
pub(crate) struct SourceCounters {
    pub stamp: UnixMillis,
    pub key_version: u64,
    pub last_blob: BlobId,
}

impl MigrationRestore {
    /// Takes a record with one of the tags above. The stream before it must have been closed.
    pub fn take(&mut self, record: &[u8]) -> Result<(), RestoreError> {
        // Copied, because a slice would keep the whole chunk in memory.
        let record = Bytes::copy_from_slice(record);
        let mut reader = Reader::new(&record);
        match (reader.byte()?, &mut self.image) {
            (tag::MIGRATION, None) if self.slot_epoch == 0 && self.migration.map.is_none() => {
                let MigrationHead { slot_epoch, last_attach, map } = MigrationHead::decode(&mut reader)?;
                self.slot_epoch = slot_epoch;
                self.migration =
                    MigrationState { last_attach, map: map.map(Arc::new), ..MigrationState::default() };
            }
            (tag::SLOT_IMAGE, None) => {
                let (head, key_version) = WireValue::decode(&mut reader)?;
                let mut keyspace = Keyspace::default();
                keyspace.restore_version(key_version);
                self.image = Some(DetachedSlots {
                    head,
                    keyspace,
                    letters: HeldDeadLetters::default(),
                    script_time_us: 0,
                });
            }
            (tag::IMAGE_SCRIPT_TIME, Some(image)) => image.script_time_us = u64::decode(&mut reader)?,
            (tag::IMAGE_REMOVED_KEYS, Some(image)) => {
                image.keyspace.removed_keys = Some(WireValue::decode(&mut reader)?)
            }
            (tag::IMAGE_MERGED_COLLECTIONS, Some(image)) => {
                image.keyspace.merged.restore(WireValue::decode(&mut reader)?)
            }
            (tag::IMAGE_DEAD_LETTER, Some(image)) => {
                let letter = HeldDeadLetter::new(Bytes::decode(&mut reader)?);
                image
                    .letters
                    .push(letter.ok_or(RestoreError::Contradiction("a held message is no dead letter"))?);
            }
            _ => return Err(RestoreError::Contradiction("a record of a migration out of place")),
        }
        Ok(reader.finish()?)
    }

    pub fn expects_stream(&self) -> bool {
        self.image.is_some()
    }

    pub fn take_stream(&mut self, key: StreamKey, object: Object) -> Result<(), RestoreError> {
        let last_blob = object.stream().map(|stream| stream.entries.blocks.highest_id()).unwrap_or_default();
        let is_valid = self.image.as_mut().is_some_and(|DetachedSlots { head, keyspace, .. }| {
            contains(&head.slots, key.slot())
                && object.view().version() <= keyspace.version()
                && last_blob.get() <= head.last_blob
                && keyspace.restore(key, object)
        });
        is_valid.then_some(()).ok_or(RestoreError::Contradiction("a stream that does not fit its slot image"))
    }

    /// Also sets the slot epoch.
    pub fn finish(
        self,
        bounds: &mut Bounds,
        version: Version,
        source: &SourceCounters,
    ) -> Result<MigrationState, RestoreError> {
        let Self { slot_epoch, migration, image } = self;
        if migration.last_attach > slot_epoch || (slot_epoch > 0 && version.0 < versions::RESHARDING) {
            return Err(RestoreError::Contradiction("invalid slot epoch"));
        }
        let is_from_source = |DetachedSlots { head, keyspace, .. }: &DetachedSlots| {
            (1..=slot_epoch).contains(&head.id)
                && head.stamp <= source.stamp
                && head.last_blob <= source.last_blob.get()
                && keyspace.version() <= source.key_version
        };
        if !image.as_ref().is_none_or(is_from_source) {
            return Err(RestoreError::Contradiction("a slot image that is ahead of its shard"));
        }
        bounds.slot_epoch = slot_epoch;
        Ok(MigrationState { image: image.map(Arc::new), ..migration })
    }
}
