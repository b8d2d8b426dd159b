//! `rivermark import` between real servers. The source is the `redis-server` in `PATH`, of any version from 5 on.

mod client;
mod conflicts;
mod copying;
mod following;
mod leaving;
mod link;
mod program;
mod sources;
