//! Backups of streams whose entries are cold.

use rivermark_commands::Tiered;
use rivermark_stream::streams_with_sections_of;
use rivermark_types::{EntryId, versions};

use super::host::Host;
use super::*;
use crate::packing::Damage;

fn adding(numbers: std::ops::Range<u64>) -> impl Iterator<Item = Command> {
    numbers.map(|number| xadd(0, &noise(number, 200)))
}

/// A host whose blobs are all cold, and a machine with the same entries in memory.
fn cold_and_fresh() -> (Host, Machine) {
    let mut host = Host::new(streams_with_sections_of::<16>());
    apply(&mut host.machine, adding(0..5_000).chain([Command::Version(versions::HISTORY)]));
    let fresh = host.machine.clone();
    host.evict_all();
    (host, fresh)
}

#[test]
fn an_incremental_backup_reads_no_unchanged_block() {
    let (mut host, mut fresh) = cold_and_fresh();
    let full = back_up_with(&host.machine, &host.files, 1, None).expect("no blob is missing");
    assert!(full == back_up(&fresh, 1, None), "where entries lie does not show in a backup");
    let mut part = PartBuilder::new(SessionId::NONE, 0, 0);
    let before = host.machine.last_blob();
    for command in adding(5_000..5_100) {
        part.push(&command);
    }
    let batch = Batch { stamp: NOW.into(), parts: vec![part.finish()] };
    fresh.apply(&batch);
    host.apply(&batch);
    host.evict_all();
    let sections: Vec<_> = host.machine.roots().sections.iter().map(|section| section.blob).collect();
    host.files.written.retain(|blob, _| blob.id > before || sections.contains(blob));
    let next = back_up_with(&host.machine, &host.files, 2, Some(&full)).expect("it needs no old block");
    assert!(contents(&restored(&[next, full])) == contents(&fresh));
}

#[test]
fn a_missing_blob_fails_a_backup_with_its_key_and_ids() {
    let (host, _) = cold_and_fresh();
    for blob in host.reachable().into_iter().step_by(17).chain([host.machine.roots().sections[1].blob]) {
        let mut files = host.files.clone();
        let lost = host.machine.locate(blob, &host.files).expect("it is needed");
        files.written.remove(&blob);
        let error = back_up_with(&host.machine, &files, 1, None).expect_err("a blob is missing");
        assert!(lost.first >= EntryId::new(NOW.get(), 0) && Damage::behind(&error).is_some());
        assert_eq!(error.to_string(), format!("entries {} to {} of s", lost.first, lost.last));
    }
}
