//! Applies the steps of a migration: SetMap at every shard, Detach at the source, and Attach at the target.

use std::sync::Arc;

use rivermark_commands::command::{MigrationCommand, Settings, SlotMap};
use rivermark_commands::{BlobResult, Effect, Outcome};
use rivermark_types::limits::LEASE_HOLD_MS;
use rivermark_types::{BlobId, Slot, versions};

use super::Change;
use super::queue::{dead_letters, set_cluster_info};
use super::version::{open_all_accounts, raise_version};
use crate::migration::{DetachedSlots, ImageHead};
use crate::outbox::leases::Leases;
use crate::timers::Timer;

pub(super) fn apply(change: &mut Change<'_>, command: &MigrationCommand) -> BlobResult<Outcome> {
    let slot_epoch = change.bounds.slot_epoch;
    match command {
        MigrationCommand::SetMap(map) => set_map(change, map)?,
        MigrationCommand::Detach { id, kept } if *id > slot_epoch => detach(change, *id, kept)?,
        MigrationCommand::Attach { id, owned, .. } if *id > slot_epoch => attach(change, *id, owned)?,
        MigrationCommand::Detach { .. } | MigrationCommand::Attach { .. } => {}
    }
    Ok(Outcome::Done)
}

fn set_map(change: &mut Change<'_>, map: &SlotMap) -> BlobResult<()> {
    if change.migration.map.as_ref().is_some_and(|known| map.epoch < known.epoch) {
        return Ok(());
    }
    change.migration.map = Some(Arc::new(map.clone()));
    let has_ended = |id: u64| map.epoch >= id && !map.migrations.contains(&id);
    if let Some(image) = change.migration.image.take_if(|image| has_ended(image.head.id)) {
        change.keyspace.count_as_garbage(&image.keyspace);
        change.keyspace.discard(image.counted_bytes(change.version.0), image);
    }
    dead_letters::send_held(change)
}

fn detach(change: &mut Change<'_>, id: u64, kept: &[(Slot, Slot)]) -> BlobResult<()> {
    let leaving = change.bounds.slot_set().without(kept);
    change_slots(change, id, kept)?;
    let leaves = |slot| leaving.contains(slot);
    let image = DetachedSlots {
        head: ImageHead {
            id,
            slots: leaving.ranges(),
            stamp: change.stamp,
            last_blob: change.context.last_id.get().get(),
            leases_held_until: change.queues.leases_held_until,
            move_balance: std::mem::take(&mut change.cross_shard.move_balance),
            settings: *change.settings,
            cluster: change.queues.cluster.detached(),
        },
        keyspace: change.keyspace.extract(leaves),
        // Held dead letters stay with their group, whose later dead letters would otherwise overtake them.
        letters: change.cross_shard.held.extract(|letter| leaves(letter.source.key.slot())),
        script_time_us: if change.version() >= versions::MIGRATED_SCRIPT_TIME {
            *change.script_time_us
        } else {
            0
        },
    };
    // The memory limit moves with the keys, so that each shard keeps its free memory until the limits are set again.
    change.bounds.bytes_max =
        change.bounds.bytes_max.map(|max| max.saturating_sub(image.counted_bytes(change.version.0) as u64));
    change.bounds.adjust_databases(&image.keyspace, u64::saturating_sub);
    change.migration.image = Some(Arc::new(image));
    Ok(())
}

/// The batch's stamp has already been raised to the image's.
fn attach(change: &mut Change<'_>, id: u64, owned: &[(Slot, Slot)]) -> BlobResult<()> {
    let image = change.migration.offered.take().expect("the batch is applied only once the image is offered");
    let head = &image.head;
    // The leader of a new shard may not have proposed its settings yet.
    if change.bounds.accept_any_key() && *change.settings == Settings::default() {
        *change.settings = head.settings;
    }
    if head.cluster.epoch > change.queues.cluster.epoch {
        set_cluster_info(change, &head.cluster);
    }
    change_slots(change, id, owned)?;
    change.attach_blobs(BlobId::new(head.last_blob));
    change.migration.last_attach = id;
    // The shard's time may not have advanced since the source's last script, and the next one on these keys must get a later TIME.
    *change.script_time_us = image.script_time_us.max(*change.script_time_us);
    if image.keyspace.timers().next(Timer::Lease).is_some() {
        // Nobody could acknowledge an entry since Detach, so consumers get that time again.
        let resumed = change.stamp.plus_ms(change.stamp.since_ms(head.stamp).min(LEASE_HOLD_MS));
        change.queues.leases_held_until =
            change.queues.leases_held_until.max(head.leases_held_until).max(resumed);
    }
    change.keyspace.merge(&image.keyspace);
    // The source may not have had the version yet.
    if change.version() >= versions::ACCOUNTS {
        open_all_accounts(change);
    }
    for letter in image.letters.iter() {
        change.cross_shard.held.push(letter.clone());
    }
    change.cross_shard.move_balance ^= head.move_balance;
    change.bounds.bytes_max =
        change.bounds.bytes_max.map(|max| max.saturating_add(image.counted_bytes(change.version.0) as u64));
    change.bounds.adjust_databases(&image.keyspace, u64::saturating_add);
    change.keyspace.discard(image.counted_bytes(change.version.0), image);
    Ok(())
}

/// For a recovered shard that has missed whole migrations. The keys that it would have got in them are lost.
pub(super) fn skip_to(change: &mut Change<'_>, id: u64, owned: &[(Slot, Slot)]) -> BlobResult<()> {
    let gone = change.bounds.slot_set().without(owned);
    change_slots(change, id, owned)?;
    let extracted = change.keyspace.extract(|slot| gone.contains(slot));
    change.keyspace.count_as_garbage(&extracted);
    Ok(())
}

fn change_slots(change: &mut Change<'_>, id: u64, slots: &[(Slot, Slot)]) -> BlobResult<()> {
    // Both shards must number blobs and count entries in the same way, even if a leader has yet to record the version.
    raise_version(change, versions::RESHARDING)?;
    change.bounds.slot_epoch = id;
    change.bounds.slots = slots.to_vec();
    // The leases have expired. Their holders must learn that keys may have moved.
    change.cross_shard.leases = Leases::default();
    change.effects.push(Effect::SlotsChanged);
    Ok(())
}
