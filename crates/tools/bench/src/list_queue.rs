//! Measures bursts of jobs for idle workers that are blocked on a list, as those of Celery and RQ are.

use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use rivermark_resp::encode;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use crate::arguments::{BenchArguments, Shape, Target};
use crate::connection::Connection;
use crate::measurement::{Measurement, Part, Window};
use crate::reply::strings;

/// After the window, a worker waits this long for a job that never comes.
const BLOCK_SECONDS: &str = "0.2";
/// How long after the window the last burst may end.
const LOST_AFTER: Duration = Duration::from_secs(30);

/// Each connection of the shape is a worker. One more sends a job for each of them, and the next burst when all are taken.
pub async fn measure(target: &Target, shape: Shape, arguments: &BenchArguments) -> Result<Measurement> {
    let key = arguments.key(0);
    let mut producer = Connection::open(target.address(0)).await?;
    producer.call(&["DEL", &key]).await?;
    let mut workers = Vec::new();
    for number in 0..shape.connections {
        workers.push(Connection::open(target.address(number)).await?);
    }
    let window = Window::begin(arguments);
    let mut tasks = JoinSet::new();
    let (taken, takings) = mpsc::unbounded_channel();
    for worker in workers {
        tasks.spawn(work(worker, key.clone(), target.wait(), window, taken.clone()));
    }
    let burst = Burst {
        commands: encode(&["RPUSH", &key, &arguments.value()]).repeat(shape.connections),
        jobs: shape.connections,
        wait: target.wait(),
    };
    tasks.spawn(burst.repeat(producer, window, takings));
    Measurement::of_all(window, tasks).await
}

async fn work(
    mut connection: Connection,
    key: String,
    wait: Vec<u8>,
    window: Window,
    taken: mpsc::UnboundedSender<()>,
) -> Result<Part> {
    loop {
        let reply = connection.call_and_wait(&["BLPOP", &key, BLOCK_SECONDS], &wait).await?;
        let has_job = !strings(&reply).is_empty();
        if (has_job && taken.send(()).is_err()) || (!has_job && window.is_over()) {
            return Ok(Part::default());
        }
    }
}

struct Burst {
    commands: Vec<u8>,
    jobs: usize,
    wait: Vec<u8>,
}

impl Burst {
    async fn repeat(
        self,
        mut connection: Connection,
        window: Window,
        mut takings: mpsc::UnboundedReceiver<()>,
    ) -> Result<Part> {
        let mut part = Part::default();
        while !window.is_over() {
            let sent_at = Instant::now();
            let errors = connection.write(self.commands.clone(), self.jobs, &self.wait).await?;
            let added = self.jobs as u64 - errors.min(self.jobs as u64);
            for _ in 0..added {
                let taking = tokio::time::timeout_at((window.end + LOST_AFTER).into(), takings.recv());
                taking.await.ok().flatten().context("no worker has taken a job that was added")?;
            }
            part.count(window, added, errors, sent_at);
        }
        Ok(part)
    }
}
