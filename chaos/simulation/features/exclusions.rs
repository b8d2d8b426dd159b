//! What cannot run together, and why. Everything else can.

use super::Feature::{self, *};
use super::{Features, name_of};
use crate::scenario::Scenario;

const TIMERS: &str =
    "timers move jobs while the clients are cut off, and the oracle allows no loss of those moves";

/// The features that no run has together.
const FEATURES: [(Feature, Feature, &str); 3] = [
    (Queues, Recovery, TIMERS),
    (Audits, Recovery, TIMERS),
    (LargeMove, TightDisk, "the log segments that the move needs would take most of `maxdisk`"),
];

/// Returns why no run has both features, if that is so.
pub fn between(one: Feature, other: Feature) -> Option<&'static str> {
    let row = FEATURES.iter().find(|(a, b, _)| [(*a, *b), (*b, *a)].contains(&(one, other)));
    row.map(|(_, _, reason)| *reason)
}

/// Returns why a scenario cannot run with a feature, if that is so.
fn of_scenario(scenario: Scenario, feature: Feature) -> Option<&'static str> {
    use Scenario::*;
    Some(match (scenario, feature) {
        (InterruptedGoal | HungDisks | DeadNodes | FalseAlarm | WrongClocks, Goals) => return None,
        (_, Goals) => "the scenario must know which disks a shard depends on",
        (ShardOutage | CutOffRouter | DeadNodes, OneShard) => "the scenario needs a second shard",
        (Rollback, Queues | Audits | Values | Scripts)
        | (HiddenDamage | RecoveryWithHiddenDamage, Queues | Audits) => TIMERS,
        (UnservedClients | Flapping | Backlogs, Queues | Audits) => TIMERS,
        (Flapping | Overload, Reshard | Upgrade | TightDisk | TightMemory) => {
            "the feature moves leaders, and the scenario counts elections"
        }
        (HungDisks | DeadNodes | FalseAlarm | WrongClocks, Queues | Audits)
        | (HungDisks | FalseAlarm | WrongClocks | HiddenDamage | RecoveryWithHiddenDamage, Reshard) => {
            "the scenario's expectations assume that the shards have no other work"
        }
        (HungDisks | WrongClocks | CutOffRouter | Backlogs | Teams, TightDisk | TightMemory) => {
            "the scenario expects writes to succeed in time, and a limit would refuse them"
        }
        (WrongClocks, Values | Scripts) => {
            "the locks' clients read a shard's time from the ids of a stream, which do not go back when the time is reset"
        }
        (CalmResharding, TightDisk | TightMemory | Restarts | Upgrade | Recovery | Standby) => {
            "the feature brings faults, and no client of this scenario may see an error"
        }
        (DeadNodes, Recovery) => {
            "nodes count as dead after a second, and would be rebuilt before the recovery"
        }
        (OldCluster, Queues | Audits | Reshard | Archiver | Standby | Restores | TightDisk | TightMemory) => {
            "the old nodes are today's code, which assumes the previous release's version for this feature"
        }
        (StandbyCommands, Reshard | Upgrade | Restarts | OneShard) => return None,
        (StandbyCommands, _) => "the cluster becomes a standby, which refuses the work of other clients",
        (Teams, Upgrade) => "limits need the new cluster version",
        (Functions, Values | Scripts) => "those clients do not expect their scripts to be flushed",
        _ => return None,
    })
}

/// Checks that a run can have all these features.
///
/// # Errors
/// Names two that cannot run together, with the reason.
pub fn check(features: Features) -> Result<(), String> {
    for feature in features.iter() {
        if let Some(scenario) = features.scenario
            && let Some(reason) = of_scenario(scenario, feature)
        {
            return Err(format!(
                "the scenario `{}` cannot run with `{feature}`: {reason}",
                name_of(scenario)
            ));
        }
        for other in features.iter() {
            if let Some(reason) = between(feature, other) {
                return Err(format!("`{feature}` cannot run with `{other}`: {reason}"));
            }
        }
    }
    Ok(())
}
