//! Tests the crate through its public interface: which commands requests are parsed as, and replies compared
//! byte by byte with those of Redis.
//!
//! Grammar tests are tables with one line per case: `accept` for the meaning of a request, `refuse` for its error.
//! A refusal that a script in `tests/scripts` specifies is not repeated here.

mod check;
mod damage;
mod decoder;
mod describe;
mod documents;
mod grammar_connection;
mod grammar_groups;
mod grammar_keys;
mod grammar_newer;
mod grammar_node;
mod grammar_queues;
mod grammar_reads;
mod grammar_time;
mod grammar_users;
mod grammar_writes;
mod keys_agree;
mod limits;
mod replies;
mod resolve;
mod scripts;
mod syntax;
mod writer;
