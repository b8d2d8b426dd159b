//! Tests of a single node that runs as a process and is reached over its sockets.

mod bench;
mod blocking;
mod changes;
mod commands;
mod connections;
mod defaults;
mod dev;
mod first_start;
mod history;
mod input;
mod lifecycle;
mod machine;
mod metrics;
mod names;
mod namespace;
mod open_routes;
mod policies;
mod process;
mod reports;
mod shell;
mod terminal;
mod tls;
mod tools;
mod transactions;
mod users;
