//! `rivermark backup` and `rivermark restore` with real clusters.

mod compare;
mod consistency;
mod contents;
mod existing;
mod faults;
mod figures;
mod moving;
mod operator;
mod refusals;
mod unfinished;
