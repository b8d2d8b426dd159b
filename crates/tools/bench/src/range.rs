//! Measures reads of the newest entries.

use anyhow::Result;
use rivermark_resp::encode;
use tokio::task::JoinSet;

use crate::arguments::{BenchArguments, Shape, Target};
use crate::measurement::{Measurement, Window};
use crate::placement::Placement;
use crate::prepare::fill;
use crate::write::{Load, drive};

const COUNT: u64 = 100;
/// Each stream has at least this many entries before it is read.
const LENGTH: u64 = 1_000;

/// Measures entries read per second by XREVRANGE COUNT 100, and the time from sending a pipeline to its last
/// reply.
pub async fn measure(target: &Target, shape: Shape, arguments: &BenchArguments) -> Result<Measurement> {
    fill(target, arguments, arguments.fill().max(LENGTH)).await?;
    let window = Window::begin(arguments);
    let every = arguments.pipeline_interval(shape);
    let placement = Placement::of(target, arguments).await?;
    let mut connections = JoinSet::new();
    for connection in 0..shape.connections {
        let keys = (0..shape.pipeline).map(|position| placement.key(connection, position));
        let request = keys.flat_map(|key| encode(&["XREVRANGE", key, "+", "-", "COUNT", &COUNT.to_string()]));
        let readers = Target { wait_replicas: 0, ..target.clone() };
        let load = Load::new(vec![request.collect()], shape.pipeline, COUNT, &readers);
        let address = target.address(connection).to_owned();
        connections.spawn(async move { drive(&address, &load, window, every).await });
    }
    Measurement::of_all(window, connections).await
}
