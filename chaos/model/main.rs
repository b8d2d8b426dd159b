//! A model checker for the rules that keep a shard safe when disks are lost, damaged, restored from a copy or swapped.
//! It explores every order of steps, within bounds. It specifies what nodes should do, and does not use their code.
//! Start reading at `Protocol::steps` in `steps.rs`.
//!
//! `cargo xtask model` runs the searches listed in `searches.rs`. Each one shows that all invariants hold, or prints
//! the shortest counterexample. The run fails if a search has an unexpected result.
//!
//! Smaller models cover the rules by which a node knows its cluster and its id (`identity.rs`), those by which slots
//! migrate between shards (`resharding.rs`), and those by which a shard is recovered from one replica (`recovery.rs`).
//!
//! # Reading a trace
//!
//! ```text
//! 1. 2 loses its disk and starts with an empty directory
//! 2. 1 adds a learner on node 2: {1 2 3}, learners {2'}
//! 3. 1 sends 3 its log up to entry 1
//! 4. 1 sends 2' its log up to entry 1
//! 5. 1 enters joint consensus: {1 2 3} and {1 2' 3}
//!    if nothing else goes wrong, this ends at {1 2 3} and {1 2' 3}: if node 1 dies then, nobody can lead
//! ```
//!
//! Node 1 leads at the start. `2'` is the second replica that node 2 has created. While there are two sets of voters
//! (joint consensus), everything needs a majority of both. The last line names the violation. Lost and delayed messages
//! do not appear, nor do nodes that hang: a candidate may campaign in the first step, and reach the others in the last.
//!
//! # Changing the model
//!
//! * A rule is a line in `rules.rs`, an `if` where it acts, and a search `without` it in `searches.rs`.
//! * A fault is a field of `Faults` in `bounds.rs`, a function in `faults.rs`, and a `Step` in `steps.rs`.
//! * An invariant is checked in `invariants.rs` or `healing.rs`.
//!
//! Then run all searches again, finally with `--long`.
//!
//! # What it leaves out
//!
//! There are few elections, log entries and faults. A vote is one step, and so is a log entry with its acknowledgement,
//! but a candidate counts votes one by one, however late. A node creates at most two more replicas. A snapshot is
//! equivalent to the log entries that it replaces. Leases and pre-votes are missing: they only forbid things, so they
//! cannot lose a write, but they might keep a shard from healing.
//!
//! # Why it uses the standard library only
//!
//! This way `rustc` alone builds it, within seconds, whereas cargo would first compile what this package's
//! other programs need. It is a program of the package all the same, so that it is formatted and linted like
//! them.

mod bounds;
mod elections;
mod exhaustive;
mod faults;
mod fingerprints;
mod healing;
mod identity;
mod invariants;
mod log;
mod members;
mod membership;
mod node;
mod one_id;
mod rebuild;
mod recovery;
mod replication;
mod resharding;
mod rules;
mod search;
mod searches;
mod state;
mod steps;
mod symmetry;
mod trace;
mod watermarks;

use std::process::ExitCode;
use std::time::Instant;

use crate::search::{Order, Outcome, search};
use crate::searches::{Length, Search, chosen};
use crate::steps::Protocol;

const USAGE: &str = "usage: rivermark-model [--quick | --long] [--states NUMBER] [WORDS]...";

/// Which searches to run, and how many states each may visit.
struct Options {
    up_to: Length,
    words: Vec<String>,
    states_max: usize,
}

impl Options {
    fn parse(mut arguments: impl Iterator<Item = String>) -> Option<Self> {
        let mut options = Self { up_to: Length::Usual, words: Vec::new(), states_max: usize::MAX };
        while let Some(argument) = arguments.next() {
            match argument.as_str() {
                "--quick" => options.up_to = Length::Quick,
                "--long" => options.up_to = Length::Long,
                "--states" => options.states_max = arguments.next()?.parse().ok()?,
                _ if argument.starts_with('-') => return None,
                _ => options.words.push(argument),
            }
        }
        Some(options)
    }

    fn includes(&self, search: &Search) -> bool {
        search.length <= self.up_to && self.matches_name(&search.to_string())
    }

    fn matches_name(&self, name: &str) -> bool {
        self.words.is_empty() || self.words.iter().any(|word| name.contains(word.as_str()))
    }
}

fn main() -> ExitCode {
    let Some(options) = Options::parse(std::env::args().skip(1)) else {
        eprintln!("{USAGE}");
        return ExitCode::from(2);
    };
    let searches = chosen(|search| options.includes(search));
    let mut small_searches = identity::searches();
    small_searches.extend(resharding::searches());
    small_searches.extend(recovery::searches());
    small_searches.retain(|search| options.matches_name(&search.name));
    if searches.is_empty() && small_searches.is_empty() {
        eprintln!("no search matches these words; some searches run only with --long");
        return ExitCode::from(2);
    }
    let unexpected = searches.iter().filter(|search| !run(search, options.states_max)).count()
        + small_searches.iter().filter(|search| !search.run()).count();
    println!(
        "{} searches, {unexpected} of them with an unexpected result",
        searches.len() + small_searches.len()
    );
    if unexpected == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Returns whether the search had the expected result.
fn run(expected: &Search, states_max: usize) -> bool {
    let Search { rules, bounds, breaks, .. } = *expected;
    let started = Instant::now();
    let order = if breaks.is_some() { Order::BreadthFirst } else { Order::DepthFirst };
    let Outcome { states, depth, is_complete, violation } =
        search(Protocol { rules, bounds }, order, states_max);
    let found = violation.as_ref().map(|(invariant, _)| *invariant);
    let verdict = match found {
        Some(invariant) => format!("violates {invariant:?}"),
        None if is_complete => "holds".to_owned(),
        None => "holds so far".to_owned(),
    };
    let seconds = started.elapsed().as_secs_f64();
    println!("{expected}: {verdict}; {states} states, up to {depth} steps, {seconds:.1} s");
    if let Some((_, trace)) = violation {
        print!("{trace}");
    }
    if found != breaks {
        let expected = breaks.map_or("hold".to_owned(), |invariant| format!("violate {invariant:?}"));
        println!("   UNEXPECTED: it should {expected}");
    }
    found == breaks
}
