//! Measures XADD from many connections.
//!
//! In a closed loop, each connection sends its pipeline, waits for every reply, and sends the next. In an
//! open loop, with `--rate`, pipelines begin at fixed times, and a latency counts from the time at which its
//! pipeline should have begun, however late the replies to the previous one came.

use std::time::{Duration, Instant};

use anyhow::Result;
use rivermark_resp::encode;
use tokio::task::JoinSet;

use crate::arguments::{BenchArguments, Shape, Target};
use crate::connection::Connection;
use crate::measurement::{Measurement, Part, Window};
use crate::placement::Placement;
use crate::prepare::fill;

/// Measures commands per second, and the time from sending a pipeline to its last reply.
pub async fn measure(target: &Target, shape: Shape, arguments: &BenchArguments) -> Result<Measurement> {
    fill(target, arguments, arguments.fill()).await?;
    let window = Window::begin(arguments);
    let every = arguments.pipeline_interval(shape);
    let placement = Placement::of(target, arguments).await?;
    let mut connections = JoinSet::new();
    for number in 0..shape.connections {
        let address = target.address(number).to_owned();
        let load = Load::new(pipelines(number, shape, &placement, arguments), shape.pipeline, 1, target);
        connections.spawn(async move { drive(&address, &load, window, every).await });
    }
    Measurement::of_all(window, connections).await
}

/// The requests that a connection sends repeatedly.
pub struct Load {
    /// Sent one after the other, then again from the first.
    requests: Vec<Vec<u8>>,
    operations: u64,
    replies: usize,
}

impl Load {
    /// Each command counts as `operations_per_command` operations. WAIT follows them if the target has replicas to wait for.
    pub fn new(
        mut requests: Vec<Vec<u8>>,
        commands: usize,
        operations_per_command: u64,
        target: &Target,
    ) -> Self {
        let wait = target.wait();
        let replies = commands + usize::from(!wait.is_empty());
        for request in &mut requests {
            request.extend(&wait);
        }
        Self { requests, operations: commands as u64 * operations_per_command, replies }
    }
}

/// The bytes of a connection's pipelines. Together, all connections write to every stream, as long as that
/// takes no more than `PIPELINES_MAX` pipelines of each.
fn pipelines(
    connection: usize,
    shape: Shape,
    placement: &Placement,
    arguments: &BenchArguments,
) -> Vec<Vec<u8>> {
    const PIPELINES_MAX: usize = 64;
    let value = arguments.value();
    let maxlen = arguments.maxlen().to_string();
    let at_once = shape.connections * shape.pipeline;
    let pipeline = |number: usize| {
        let keys = (0..shape.pipeline).map(|position| placement.key(connection, number * at_once + position));
        keys.flat_map(|key| encode(&["XADD", key, "MAXLEN", "~", &maxlen, "*", "f", &value])).collect()
    };
    (0..arguments.streams().div_ceil(at_once).clamp(1, PIPELINES_MAX)).map(pipeline).collect()
}

/// Sends the load until the window ends.
pub async fn drive(address: &str, load: &Load, window: Window, every: Option<Duration>) -> Result<Part> {
    let mut connection = Connection::open(address).await?;
    let mut part = Part::default();
    let mut due = Instant::now();
    for request in load.requests.iter().cycle() {
        if window.is_over() {
            break;
        }
        let mut sent_at = Instant::now();
        if let Some(every) = every {
            tokio::time::sleep_until(due.into()).await;
            sent_at = due;
            due += every;
        }
        connection.send(request).await?;
        let errors = connection.skip(load.replies).await?;
        part.count(window, load.operations, errors, sent_at);
    }
    Ok(part)
}
