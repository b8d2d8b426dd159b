//! Measures clients that read a long stream from its beginning, again and again.

use std::time::Instant;

use anyhow::Result;
use tokio::task::JoinSet;

use crate::arguments::{BenchArguments, Shape, Target};
use crate::connection::Connection;
use crate::measurement::{Measurement, Part, Window};
use crate::placement::Placement;
use crate::prepare::fill;
use crate::reply::strings;

const COUNT: &str = "1000";

/// Measures entries per second, and the time for a page.
pub async fn measure(target: &Target, shape: Shape, arguments: &BenchArguments) -> Result<Measurement> {
    fill(target, arguments, arguments.fill()).await?;
    let placement = Placement::of(target, arguments).await?;
    let window = Window::begin(arguments);
    let mut readers = JoinSet::new();
    for number in 0..shape.connections {
        let connection = Connection::open(target.address(number)).await?;
        readers.spawn(read(connection, placement.key(number, 0).to_owned(), window));
    }
    Measurement::of_all(window, readers).await
}

async fn read(mut connection: Connection, key: String, window: Window) -> Result<Part> {
    let mut part = Part::default();
    let mut start = "-".to_owned();
    while !window.is_over() {
        let sent_at = Instant::now();
        let reply = connection.call(&["XRANGE", &key, &start, "+", "COUNT", COUNT]).await?;
        let strings = strings(&reply);
        let (entries, _) = strings.as_chunks();
        part.count(window, entries.len() as u64, 0, sent_at);
        start = match entries.last() {
            Some([id, _, _]) => format!("({}", str::from_utf8(id)?),
            None => "-".to_owned(),
        };
    }
    Ok(part)
}
