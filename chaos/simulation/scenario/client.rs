//! Clients that a scenario runs by itself, each on a host of its own.

use std::cell::RefCell;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

use rivermark_cluster::{Command, GoalChange, GoalRequest};
use rivermark_fs::FileSystem;
use rivermark_raft::AdminClient;
use tokio::time::sleep;

use super::{SETTLE_TIME, ScenarioResult, expect, wait};
use crate::calls::RETRY_PAUSE;
use crate::cluster::{DATA_DIRECTORY, latest_topology};
use crate::world::World;

/// Cuts off the usual clients and the tools until the scenario ends. The oracle allows no loss of their writes.
pub(super) fn cut_off_the_usual_clients(world: &mut World) -> ScenarioResult {
    let links = (0..world.machines.len()).flat_map(|index| world.client_links_of(index)).collect();
    world.cut(links, Duration::MAX);
    world.has_clients = false;
    world.requests.pauses_witnesses.set(true);
    wait(world, SETTLE_TIME * 2)
}

/// Runs a client until it is done.
pub(super) fn run_client<T: 'static>(
    world: &mut World,
    name: &str,
    client: impl Future<Output = T> + 'static,
) -> ScenarioResult<T> {
    let result = Rc::new(RefCell::new(None));
    let done = Rc::clone(&result);
    // Each host needs a name of its own.
    world.sim.client(format!("{name}-{}", world.now().as_millis()), async move {
        done.replace(Some(client.await));
        Ok(())
    });
    expect(world, &format!("the {name} is done"), |_| result.take())
}

/// Returns a function that makes an operator. The client that uses the operator has to call it.
pub(super) fn operator(world: &World) -> impl FnOnce() -> AdminClient + use<> {
    let cluster_id =
        latest_topology(&world.machines).cluster_id().expect("the cluster has been bootstrapped");
    let nodes = world.machines.len() as u64;
    move || crate::operator::operator(cluster_id, nodes)
}

pub(super) fn set_goal(world: &mut World, name: &str, change: GoalChange) -> ScenarioResult {
    let operator = operator(world);
    world.log(&format!("the goal changes: {change:?}"));
    run_client(world, name, async move {
        let operator = operator();
        let request = Command::RequestGoal(GoalRequest { change, is_forced: true, colocation: None });
        while operator.change(&request).await.is_err() {
            sleep(RETRY_PAUSE).await;
        }
    })
}

/// The files in which a machine has saved lost writes.
pub(super) fn lost_writes(world: &World, index: usize) -> Vec<PathBuf> {
    world.machines[index].files().list(&Path::new(DATA_DIRECTORY).join("dropped")).unwrap_or_default()
}

/// Clears their findings, as an operator would.
pub(super) fn remove_lost_writes(world: &World, index: usize) -> ScenarioResult {
    let disk = world.machines[index].files();
    let directory = Path::new(DATA_DIRECTORY).join("dropped");
    let remove = |path: &PathBuf| disk.remove(path).and_then(|()| disk.sync_directory(&directory));
    lost_writes(world, index).iter().try_for_each(remove).map_err(|error| error.to_string())
}
