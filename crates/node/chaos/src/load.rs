//! The clients that the tool brings: the workload and the queues of the simulation, and producers for `--feed`.

use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use futures_util::future::{LocalBoxFuture, join_all};
use rivermark_workload::{Actor, Client, Connection, Nodes, QueueOptions, Queues, Recorder, Workload, drain};
use tokio::task::{JoinHandle, spawn_local};
use tokio_util::sync::CancellationToken;

use crate::clock::Clock;
use crate::payload::Payload;
use crate::proxy::ClientProxy;
use crate::recording::Origin;

/// Each stream has a writer at three nodes, so that a gap in its writes comes from the cluster and not from one client.
const WORKLOAD: Workload = Workload {
    streams: &["chaos:orders", "chaos:payments", "chaos:clicks", "chaos:alerts"],
    writers_per_stream: 3,
    pause_ms_max: 60,
};
const QUEUE_PAUSE_MS_MAX: u64 = 120;
/// Longer than any fault of a schedule.
pub const REPLY_TIMEOUT: Duration = Duration::from_secs(10);
const FEED_INTERVAL: Duration = Duration::from_millis(50);
/// Shorter than a fault, so that a feed moves on from a frozen node.
const FEED_TIMEOUT: Duration = Duration::from_secs(1);

/// The nodes, reached through their proxies like the program's connections.
struct ProxiedNodes {
    proxies: Vec<Rc<ClientProxy>>,
    reply_timeout: Duration,
    origin: Origin,
}

impl Nodes for ProxiedNodes {
    fn count(&self) -> u64 {
        self.proxies.len() as u64
    }

    fn connect(&self, node: u64) -> LocalBoxFuture<'_, io::Result<Connection>> {
        Box::pin(async move {
            let proxy = Rc::clone(&self.proxies[node as usize - 1]);
            let server = proxy.connect().await?;
            let (near, far) = tokio::io::duplex(64 * 1024);
            let origin = self.origin;
            spawn_local(async move { proxy.serve(far, server, origin).await });
            Ok(Connection::new(near, self.reply_timeout))
        })
    }
}

pub struct Load {
    stop: CancellationToken,
    task: JoinHandle<Result<()>>,
}

impl Load {
    /// Starts the workload. When it is stopped, it reads its groups to the end.
    pub fn workload(proxies: Vec<Rc<ClientProxy>>, seed: u64) -> Self {
        let nodes: Rc<dyn Nodes> =
            Rc::new(ProxiedNodes { proxies, reply_timeout: REPLY_TIMEOUT, origin: Origin::Tool });
        // The proxies record.
        let recorder = Arc::new(Recorder::discarding());
        let stop = CancellationToken::new();
        let stopping = stop.clone();
        let task = spawn_local(async move {
            let mut operator = Client::new(Arc::clone(&recorder), Rc::clone(&nodes), 0);
            WORKLOAD.prepare(&mut operator).await?;
            let run = async |mut actor: Actor| {
                while !stopping.is_cancelled() {
                    actor.step().await;
                }
            };
            join_all(WORKLOAD.actors(&recorder, &nodes, seed).into_iter().map(&run)).await;
            // The operator's connection is from before the faults.
            operator.drop_connection();
            for key in WORKLOAD.streams {
                drain(&mut operator, key).await?;
            }
            Ok(())
        });
        Self { stop, task }
    }

    /// Starts the queues. When they are stopped, they finish their work, which waits for the leases that a new leader holds.
    pub fn queues(proxies: Vec<Rc<ClientProxy>>, seed: u64, clock: Clock) -> (Self, Rc<Queues>) {
        let queues = Rc::new(Queues::new(&QueueOptions {
            nodes: Rc::new(ProxiedNodes { proxies, reply_timeout: REPLY_TIMEOUT, origin: Origin::Queue }),
            recorder: Arc::new(Recorder::starting_at(clock.origin().into())),
            seed,
            pause_ms_max: QUEUE_PAUSE_MS_MAX,
            has_keys: true,
            prefix: &|number| format!("chaos:{{{number}}}:"),
        }));
        let stop = CancellationToken::new();
        let running = Rc::clone(&queues);
        let stopping = stop.clone();
        let task = spawn_local(async move {
            running.run(|| stopping.is_cancelled()).await?;
            running.settle().await
        });
        (Self { stop, task }, queues)
    }

    /// Starts adding entries with the numbers from `first` on, each exactly once.
    pub fn feed(
        proxies: Vec<Rc<ClientProxy>>,
        key: String,
        first: u64,
        payload: Payload,
        unique: Option<String>,
    ) -> Self {
        let nodes = ProxiedNodes { proxies, reply_timeout: FEED_TIMEOUT, origin: Origin::Tool };
        let stop = CancellationToken::new();
        let stopping = stop.clone();
        let task = spawn_local(async move {
            let mut number = first;
            let mut home = 0;
            let mut connection = None::<Connection>;
            while stopping.run_until_cancelled(tokio::time::sleep(FEED_INTERVAL)).await.is_some() {
                let Some(open) = &mut connection else {
                    home += 1;
                    connection = nodes.connect_any(home).await;
                    continue;
                };
                let id = number.to_string();
                let fields = payload.numbered(number, unique.as_deref());
                let head = ["XADD", &key, "IDMP", "chaos", &id, "*"].map(str::as_bytes).into_iter();
                let words: Vec<&[u8]> =
                    head.chain(fields.iter().flat_map(|(name, value)| [&name[..], value])).collect();
                match open.command(&words).await {
                    Ok(reply) if !reply.is_error() => number += 1,
                    _ => connection = None,
                }
            }
            Ok(())
        });
        Self { stop, task }
    }

    /// Lets every client finish its command.
    pub async fn stop(self) -> Result<()> {
        self.stop.cancel();
        self.task.await.context("the built-in load failed")?
    }
}
