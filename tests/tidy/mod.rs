//! The rules of the code that a compiler does not check: who may depend on whom, what pure crates must
//! not touch, how long files and functions may be, which words have one meaning.

mod crates;
mod cycles;
mod default_arms;
mod dependencies;
mod executables;
mod generated;
mod layout;
mod merges;
mod sizes;
mod sources;
mod unused;
mod vocabulary;
mod workloads;
