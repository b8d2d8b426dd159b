//! Performs the writes that a scenario needs.

use std::rc::Rc;
use std::sync::Arc;

use rivermark_workload::{Client, Recorder};

use super::{Shared, Stage};
use crate::clients::{SimulatedNodes, WORKLOAD};
use crate::cluster::latest_topology;
use crate::disk::availability;
use crate::scenario::Scenario;
use crate::world::{Requests, TICK};

pub(super) async fn run(shared: Rc<Shared>, recorder: Arc<Recorder>, requests: Rc<Requests>) {
    let goes_on = || shared.stage.get() == Stage::Scenario(Scenario::HungDisks);
    if goes_on() {
        availability::record(&requests.availability, &latest_topology(&shared.machines), goes_on).await;
    }
    let mut number = 0;
    while matches!(shared.stage.get(), Stage::Scenario(_)) {
        if let Some(index) = requests.probe.get() {
            number += 1;
            let nodes = Rc::new(SimulatedNodes(shared.plan.spec.nodes));
            WORKLOAD.probe(&mut Client::new(Arc::clone(&recorder), nodes, index as u64), number).await;
            requests.probe.set(None);
        }
        tokio::time::sleep(TICK).await;
    }
}
