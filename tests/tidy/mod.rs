//! The rules of the code that a compiler does not check: who may depend on whom, what pure crates must
//! not touch, which words have one meaning.

mod crates;
mod cycles;
mod dependencies;
mod executables;
mod features;
mod generated;
mod layout;
mod merges;
mod sources;
mod unused;
mod vocabulary;
mod workloads;
