//! Whatever a leader has checked behind its batches in flight can be applied without any other blob.

use rivermark_commands::{Batch, Command, InFlight, PrefetchPlan, StateMachine, Tiered, Unreadable};
use rivermark_stream::streams_with_sections_of;
use rivermark_types::versions;

use crate::fresh::AllFresh;
use crate::host::Host;
use crate::model::batch_of;
use crate::model::commands::prelude;
use crate::model::workload::Workload;

const CASES: u64 = 48;
const ROUNDS: u64 = 30;

/// Calls `check` with a host that has no blob in memory, and the next batches for it. Returns how often that returned true.
fn count_rounds(check: impl Fn(Host, &[Batch], &mut Workload) -> bool) -> usize {
    let mut counted = 0;
    for seed in 0..CASES {
        let mut workload = Workload::new(seed);
        let mut host = Host::new(streams_with_sections_of::<2>());
        let setup = vec![Command::Configure(workload.settings()), Command::Version(versions::ACCOUNTS)];
        host.apply(&batch_of(100, &[setup, prelude()].concat()));
        let mut fresh = host.machine.clone();
        for round in 0..ROUNDS {
            host.evict_all();
            let before = host.clone();
            let next = |_| {
                let batch = batch_of(100 + round, &workload.batch(&fresh));
                fresh.apply(&batch);
                host.apply(&batch);
                batch
            };
            let batches: Vec<_> = (0..=round % 3).map(next).collect();
            counted += usize::from(check(before, &batches, &mut workload));
        }
    }
    counted
}

#[test]
fn batches_in_flight_read_only_what_was_foreseen() {
    let foreseen = count_rounds(|mut host, batches, _| {
        let mut in_flight = Vec::new();
        for batch in batches {
            let mut next = InFlight { payload: batch.encode(), summary: None };
            loop {
                match host.machine.plan_prefetch(&mut next, &in_flight, &host.files) {
                    PrefetchPlan::Unknown => return false,
                    PrefetchPlan::Blobs(missing) if missing.is_empty() => break,
                    PrefetchPlan::Blobs(missing) => host.files.cache.extend(missing),
                }
            }
            in_flight.push(next);
        }
        let cache = host.files.cache.clone();
        host.files.written.retain(|blob, _| cache.contains(blob));
        for batch in batches {
            assert!(host.machine.try_apply(batch, &host.files).is_ok(), "{:#?}", commands_of(batches));
        }
        batches.len() > 1 && !cache.is_empty()
    });
    assert!(foreseen > 100, "only {foreseen} rounds have read blobs behind other batches");
}

#[test]
fn substitutes_need_no_lost_blob() {
    let substitute = count_rounds(|mut host, batches, workload| {
        // What another shard has committed to cannot be refused, and needs an amendment.
        let reachable = Vec::from_iter(host.reachable());
        if reachable.is_empty()
            || commands_of(batches).iter().any(|command| matches!(command, Command::Outbox(_)))
        {
            return false;
        }
        let lost = reachable[workload.below(reachable.len() as u64) as usize];
        host.files.written.remove(&lost);
        let unreadable = Unreadable { lost: std::sync::Arc::new([lost].into()), ..Unreadable::default() };
        let mut in_flight = Vec::new();
        let mut has_changed = false;
        for mut payload in batches.iter().map(Batch::encode) {
            let substitute = host.machine.dry_run(&payload, &in_flight, &unreadable, &host.files);
            if let Some(it) = substitute.expect("no other blob is missing") {
                in_flight.extend(it.record.map(|payload| InFlight { payload, summary: None }));
                payload = Batch { stamp: it.stamp, parts: it.parts.into_iter().flatten().collect() }.encode();
                has_changed = true;
            }
            in_flight.push(InFlight { payload, summary: None });
        }
        for InFlight { payload, .. } in &in_flight {
            assert!(host.machine.apply_payload(payload, &host.files).is_ok(), "{:#?}", commands_of(batches));
        }
        has_changed
    });
    assert!(substitute > 50, "only {substitute} rounds have needed the lost blob");
}

fn commands_of(batches: &[Batch]) -> Vec<Command> {
    batches.iter().flat_map(|batch| &batch.parts).flat_map(|part| part.iter().flatten()).collect()
}
