//! Which features are at work at this moment. Having a feature is not enough: a disk must really be full, and a restore must really
//! be running.

use std::cell::RefCell;
use std::sync::Arc;

use rivermark_checkers::keyspace::PipelineOrder;
use rivermark_types::versions::PROTOCOL_VERSION;

use super::{Feature, Features};
use crate::cluster::{Machine, latest_topology};

thread_local! {
    static DECLARED: RefCell<Vec<Feature>> = const { RefCell::new(Vec::new()) };
}

/// Declares that a feature is at work, until it is dropped. This is for the features that the nodes do not show.
pub struct Active(Feature);

impl Active {
    pub fn new(feature: Feature) -> Self {
        DECLARED.with_borrow_mut(|declared| declared.push(feature));
        Self(feature)
    }
}

impl Drop for Active {
    fn drop(&mut self) {
        DECLARED.with_borrow_mut(|declared| {
            let index = declared.iter().position(|feature| *feature == self.0).expect("it was declared");
            declared.remove(index);
        });
    }
}

/// Returns the features that are at work. `has_clients` is whether the usual clients run, and can reach the nodes.
pub fn current(machines: &[Arc<Machine>], has_clients: bool) -> Features {
    let spec = machines[0].spec;
    let topology = latest_topology(machines);
    let goal = topology.goal();
    let changes_nodes = goal.nodes.is_some() || goal.replication.is_some() || !goal.departures.is_empty();
    let any = |is_so: fn(&Machine) -> bool| machines.iter().any(|machine| is_so(machine));
    let has_new_node = any(|machine| machine.protocol_version() == PROTOCOL_VERSION);
    let observed = [
        (Feature::Queues, has_clients && spec.has(Feature::Queues)),
        (Feature::Audits, has_clients && spec.has(Feature::Audits)),
        (Feature::Values, has_clients && spec.has(Feature::Values)),
        (Feature::Scripts, has_clients && spec.has(Feature::Scripts)),
        (Feature::Relaxed, has_clients && spec.pipeline_order == PipelineOrder::Relaxed),
        (Feature::Reshard, !topology.migrations().is_empty()),
        (Feature::Goals, changes_nodes && spec.has(Feature::Goals)),
        (Feature::SlowDisks, any(|machine| machine.disk_speed.is_slow())),
        (
            Feature::Upgrade,
            has_new_node && spec.has(Feature::Upgrade) && topology.version() < PROTOCOL_VERSION,
        ),
        (Feature::TightDisk, spec.has(Feature::TightDisk) && any(|machine| machine.usage().lacks_disk)),
        (Feature::TightMemory, any(|machine| machine.usage().lacks_memory)),
        (Feature::Restarts, any(Machine::is_stopping)),
        (Feature::OneShard, topology.slot_owners().count() == 1),
    ];
    let mut active = Features::default();
    for (feature, is_active) in observed {
        if is_active {
            active.insert(feature);
        }
    }
    DECLARED.with_borrow(|declared| {
        for feature in declared {
            active.insert(*feature);
        }
    });
    active
}
