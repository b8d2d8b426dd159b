//! Damaged bytes: a decoded value survives being encoded and decoded again, and whatever a machine applies or
//! is restored from, its topology stays valid.

use proptest::prelude::*;
use rivermark_cluster::{Command, Machine, Outcome, Topology, invariants};
use rivermark_fuzz::decoder;

use crate::strategies::{command, commands, machine};

const CORPUS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/corpus/");

fn changed(commands: &[Command]) -> Machine {
    let mut machine = machine(3, 3, 3);
    for command in commands {
        machine.apply(command);
    }
    machine
}

#[test]
fn damaged_commands_are_refused_or_keep_the_invariants() {
    let valid = command().prop_map(|command| command.encode().to_vec());
    decoder(&format!("{CORPUS}command"), valid, |bytes| {
        let Ok(command) = Command::decode(bytes) else { return };
        assert_eq!(Command::decode(&command.encode()).as_ref(), Ok(&command));
        let mut machine = machine(3, 3, 3);
        let outcome = machine.apply(&command);
        assert_eq!(Outcome::decode(&outcome.encode()), Ok(outcome));
        assert_eq!(invariants::check(&machine.topology()), Ok(()));
    });
}

#[test]
fn damaged_snapshots_are_refused_or_valid() {
    let valid = commands().prop_map(|commands| changed(&commands).snapshot().to_vec());
    decoder(&format!("{CORPUS}snapshot"), valid, |bytes| {
        let Ok(machine) = Machine::restore(bytes) else { return };
        assert_eq!(invariants::check(&machine.topology()), Ok(()));
        assert_eq!(Machine::restore(&machine.snapshot()), Ok(machine));
    });
}

#[test]
fn damaged_topologies_and_outcomes_are_refused_or_round_trip() {
    let valid = (commands(), command(), any::<bool>()).prop_map(|(commands, command, outcome)| {
        let mut machine = changed(&commands);
        let applied = machine.apply(&command);
        if outcome { applied.encode().to_vec() } else { machine.topology().encode().to_vec() }
    });
    decoder(&format!("{CORPUS}topology"), valid, |bytes| {
        if let Ok(topology) = Topology::decode(bytes) {
            assert_eq!(Topology::decode(&topology.encode()), Ok(topology));
        }
        if let Ok(outcome) = Outcome::decode(bytes) {
            assert_eq!(Outcome::decode(&outcome.encode()), Ok(outcome));
        }
    });
}
