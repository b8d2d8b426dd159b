//! The rules of the code that a compiler does not check: who may depend on whom, what pure crates must
//! not touch, which tricks to avoid, which words have one meaning.

mod crates;
mod cycles;
mod default_arms;
mod dependencies;
mod executables;
mod features;
mod generated;
mod layout;
mod merges;
mod plain_code;
mod sources;
mod unused;
mod vocabulary;
mod workloads;
