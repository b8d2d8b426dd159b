//! Reads the profiles that callgrind writes.

use std::collections::{BTreeMap, BTreeSet};

/// Instructions by library.
pub type Costs = BTreeMap<String, u64>;

/// Tokio calls this for each poll of a task, through the task's vtable, so it is never inlined.
const POLL: &str = "tokio::runtime::task::raw::poll";

pub fn task_polls(profile: &str) -> u64 {
    // The symbols of current compilers end with the generic arguments, and those of earlier releases do not.
    count_calls(profile, |_, callee| callee.split("::<").next() == Some(POLL))
}

/// Calls into mimalloc that return a block, reallocations included.
pub fn allocations(profile: &str) -> u64 {
    count_calls(profile, |caller, callee| {
        !is_mimalloc(caller) && callee.starts_with("mi_") && callee.contains("alloc")
    })
}

/// Sums the calls for which `counts(caller, callee)` holds.
fn count_calls(profile: &str, counts: impl Fn(&str, &str) -> bool) -> u64 {
    let mut names = BTreeMap::new();
    let mut caller = "";
    let mut callee = "";
    let mut total = 0;
    // The suffix `'2` marks a recursive call.
    let function = |name| str::split(name, '\'').next().unwrap_or(name);
    for (kind, value) in profile.lines().filter_map(|line| line.split_once('=')) {
        match kind {
            "fn" => caller = function(resolve(&mut names, value)),
            "cfn" => callee = function(resolve(&mut names, value)),
            "calls" if counts(caller, callee) => {
                total += value.split(' ').next().and_then(|calls| calls.parse().ok()).unwrap_or(0);
            }
            _ => {}
        }
    }
    total
}

fn is_mimalloc(function: &str) -> bool {
    function.starts_with("mi_") || function.starts_with("_mi_")
}

/// The files with a function that one call site calls at least `calls_min` times. Functions that were inlined are not seen. A call names its
/// file only if that differs from the caller's.
pub fn files_called(profile: &str, calls_min: u64) -> BTreeSet<&str> {
    let mut names = BTreeMap::new();
    let mut files = BTreeSet::new();
    let mut caller = "";
    let mut callee = None;
    for (kind, value) in profile.lines().filter_map(|line| line.split_once('=')) {
        match kind {
            "fl" | "fi" | "fe" => caller = resolve(&mut names, value),
            "cfl" | "cfi" => callee = Some(resolve(&mut names, value)),
            "calls" => {
                let calls = value.split(' ').next().and_then(|calls| calls.parse::<u64>().ok());
                let file = callee.take().unwrap_or(caller);
                if calls >= Some(calls_min) {
                    files.insert(file);
                }
            }
            _ => {}
        }
    }
    files
}

/// Sums the self cost of each function. In the Callgrind Format Specification, a name is given once,
/// with a number that stands for it from then on, and the line after `calls=` holds the cost of the callee.
pub fn costs_by_library(profile: &str) -> Costs {
    let mut names = BTreeMap::new();
    let mut costs = Costs::new();
    let mut library = String::new();
    let mut is_callee_cost = false;
    for line in profile.lines() {
        if let Some(name) = line.strip_prefix("fn=") {
            library = library_of(resolve(&mut names, name));
        } else if let Some(name) = line.strip_prefix("cfn=") {
            resolve(&mut names, name);
        } else if line.starts_with("calls=") {
            is_callee_cost = true;
        } else if line.starts_with(|first: char| first.is_ascii_digit() || "+-*".contains(first)) {
            let cost = line.split(' ').nth(1).and_then(|cost| cost.parse::<u64>().ok());
            if !std::mem::take(&mut is_callee_cost) {
                *costs.entry(library.clone()).or_default() += cost.unwrap_or(0);
            }
        }
    }
    costs
}

/// `(7) name` defines a number; `(7)` refers to it.
fn resolve<'a>(names: &mut BTreeMap<&'a str, &'a str>, name: &'a str) -> &'a str {
    match name.split_once(") ") {
        Some((number, name)) => {
            names.insert(number, name);
            name
        }
        None => names.get(name.trim_end_matches(')')).copied().unwrap_or_default(),
    }
}

/// The first crate in a function's name. A function of the standard library is ours if any part of its name is, because much of that
/// library is compiled once for each type.
fn library_of(function: &str) -> String {
    let crates = function.split(|part: char| !(part.is_alphanumeric() || part == '_' || part == ':'));
    let mut crates = crates.filter_map(|path| path.split_once("::")).map(|(first, _)| first);
    match crates.next().unwrap_or("C library") {
        "h2" | "hyper" | "hyper_util" | "tonic" | "prost" | "http" | "http_body_util" | "tower" => {
            "gRPC".to_owned()
        }
        "tokio" | "tokio_util" | "futures_util" | "futures_core" | "parking_lot" | "mio" => {
            "tokio".to_owned()
        }
        "core" | "alloc" | "std" | "hashbrown" => {
            crates.find(|name| name.starts_with("rivermark_")).unwrap_or("std").to_owned()
        }
        _ if is_mimalloc(function) => "mimalloc".to_owned(),
        other => other.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_self_cost_is_counted() {
        let profile = "fn=(1) rivermark_stream::machine::Machine::apply\n16 20\ncfn=(2) _mi_malloc\n\
                       calls=3 0\n16 900\n+1 5\nfn=(2)\n7 300\n* 4\nfn=(1)\n-2 1\n";
        let expected = [("mimalloc".to_owned(), 304), ("rivermark_stream".to_owned(), 26)];
        assert_eq!(costs_by_library(profile), expected.into());
    }

    #[test]
    fn polls_and_allocations_are_counted_once() {
        let profile = "fn=(1) run\ncfn=(2) tokio::runtime::task::raw::poll::<F, S>\ncalls=7 0\n\
                       cfn=(3) mi_malloc\ncalls=5 0\n\
                       cfn=(4) mi_realloc\ncalls=2 0\ncfn=(5) mi_free\ncalls=6 0\nfn=(4)\ncfn=(3)\ncalls=2 0\n\
                       fn=(2)\ncfn=(6) tokio::runtime::task::raw::poll'2\ncalls=1 0\n";
        assert_eq!((task_polls(profile), allocations(profile)), (8, 7));
    }

    #[test]
    fn a_file_is_passed_if_it_is_called_for_each_command() {
        let profile =
            "fl=(1) a.rs\ncfi=(2) b.rs\ncalls=10 0\ncfi=(3) c.rs\ncalls=9 0\nfi=(4) d.rs\ncalls=11 0\n";
        assert_eq!(files_called(profile, 10), ["b.rs", "d.rs"].into());
    }

    #[test]
    fn functions_belong_to_the_library_they_are_made_for() {
        for (function, library) in [
            (
                "<alloc::vec::Vec<rivermark_types::keys::StreamKey> as core::ops::Drop>::drop",
                "rivermark_types",
            ),
            ("<futures_util::stream::Unfold<T,F,Fut> as futures_core::Stream>::poll_next", "tokio"),
            ("openraft::core::raft_core::RaftCore<C>::runtime_loop", "openraft"),
            ("<openraft::core::raft_core::RaftCore<rivermark_raft::TypeConfig>>::runtime_loop", "openraft"),
            ("core::slice::sort::stable::quicksort::quicksort", "std"),
            ("__memcpy_avx_unaligned_erms", "C library"),
            ("mi_free", "mimalloc"),
        ] {
            assert_eq!(library_of(function), library, "{function}");
        }
    }
}
