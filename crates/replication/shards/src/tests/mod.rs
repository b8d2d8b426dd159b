//! Tests of the router's side with scripted leaders and a real machine, of the waiters with a simple model, and of a link
//! over a real socket.

mod cancellation;
mod claimers;
mod cluster;
mod damage;
mod leaders;
mod link;
mod readers;
mod removed;
mod reserved;
mod session;
mod trims;
mod waiters;
