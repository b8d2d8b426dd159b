//! Runs a scenario's client while one node after another loses power.

use std::cell::RefCell;
use std::rc::Rc;

use rivermark_fs::Unsynced;

use super::{SETTLE_TIME, ScenarioResult, expect, wait_for};
use crate::world::World;

const POWER_CUTS: usize = 5;

pub(super) fn run_with_power_cuts(
    world: &mut World,
    name: &str,
    client: impl Future<Output = ScenarioResult> + 'static,
) -> ScenarioResult {
    let verdict = Rc::new(RefCell::new(None));
    let reported = Rc::clone(&verdict);
    world.sim.client(name, async move {
        reported.replace(Some(client.await));
        Ok(())
    });
    for _ in 0..POWER_CUTS {
        let pause = SETTLE_TIME / 2 + world.random_duration(1000);
        if let Some(verdict) = wait_for(world, pause, |_| verdict.take())? {
            return verdict;
        }
        let index = world.random_machine();
        world.go_down(index, Unsynced::Random);
        let down_for = world.random_duration(400);
        world.start_after(index, down_for);
    }
    expect(world, &format!("the {name} is done"), |_| verdict.take())?
}
