//! The cluster of `deploy/compose`, as it runs for users who have nothing but a container engine.

mod page;
mod prometheus;
mod recipes;
mod start;

use rivermark_tests::Connection;

const ROUTER: u16 = 3;

fn image() -> String {
    std::env::var("RIVERMARK_IMAGE").unwrap_or_else(|_| "rivermark".to_owned())
}

fn add(connection: &mut Connection, number: i64) {
    let reply = connection.command(&["XADD", "orders", "*", "n", &number.to_string()]).expect("an answer");
    assert!(reply.text().is_some(), "{reply:?}");
}
