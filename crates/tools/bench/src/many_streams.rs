//! Measures clients that repeat the same commands, each time on a random stream: an activity log, feeds, and pipelines.

use std::sync::Arc;
use std::time::Instant;

use anyhow::Result;
use rivermark_resp::encode;
use tokio::task::JoinSet;

use crate::arguments::{BenchArguments, Shape, Target};
use crate::connection::Connection;
use crate::measurement::{Measurement, Part, Window};
use crate::placement::Placement;
use crate::prepare::{fill, load_script};

/// Long enough for no stream to expire while it is measured.
const EXPIRE_SECONDS: &str = "600";

const RATE_LIMITER: &str = "
    local count = redis.call('INCR', KEYS[1])
    if count == 1 then redis.call('EXPIRE', KEYS[1], ARGV[1]) end
    return count";

/// The commands of one operation, separated by blanks. A client sends those of a step together, and waits for their replies.
pub struct Operation {
    steps: Vec<Vec<String>>,
    is_write: bool,
}

/// Stands for the stream's name in an [`Operation`].
const KEY: &str = "KEY";

impl Operation {
    pub fn activity(arguments: &BenchArguments) -> Self {
        let trim = format!("XTRIM {KEY} MAXLEN ~ {}", arguments.maxlen());
        Self { steps: vec![vec![add(arguments)], vec![trim]], is_write: true }
    }

    pub fn feed() -> Self {
        Self { steps: vec![vec![format!("XREVRANGE {KEY} + - COUNT 20")]], is_write: false }
    }

    pub fn get() -> Self {
        Self { steps: vec![vec![format!("GET {KEY}")]], is_write: false }
    }

    pub async fn rate_limiter(target: &Target) -> Result<Self> {
        let hash = load_script(target, RATE_LIMITER).await?;
        Ok(Self { steps: vec![vec![format!("EVALSHA {hash} 1 {KEY} 60")]], is_write: true })
    }

    pub fn expiring(arguments: &BenchArguments) -> Self {
        Self { steps: vec![vec![add(arguments), format!("EXPIRE {KEY} {EXPIRE_SECONDS}")]], is_write: true }
    }

    pub fn mixed(arguments: &BenchArguments) -> Self {
        Self { steps: vec![vec![trimming_add(arguments), format!("XLEN {KEY}")]], is_write: true }
    }

    pub fn transaction(arguments: &BenchArguments) -> Self {
        Self {
            steps: vec![vec!["MULTI".to_owned(), trimming_add(arguments), "EXEC".to_owned()]],
            is_write: true,
        }
    }
}

fn add(arguments: &BenchArguments) -> String {
    format!("XADD {KEY} * f {}", arguments.value())
}

fn trimming_add(arguments: &BenchArguments) -> String {
    format!("XADD {KEY} MAXLEN ~ {} * f {}", arguments.maxlen(), arguments.value())
}

fn encode_for(key: &str, command: &str) -> Vec<u8> {
    encode(&command.split(' ').map(|word| if word == KEY { key } else { word }).collect::<Vec<_>>())
}

/// Measures operations per second. Each connection pipelines as many of them as the shape says.
pub async fn measure(
    target: &Target,
    shape: Shape,
    arguments: &BenchArguments,
    operation: Operation,
) -> Result<Measurement> {
    fill(target, arguments, arguments.fill()).await?;
    let wait = if operation.is_write { target.wait() } else { Vec::new() };
    let shared = Arc::new((Placement::of(target, arguments).await?, operation, wait));
    let window = Window::begin(arguments);
    let mut clients = JoinSet::new();
    for number in 0..shape.connections {
        let mut connection = Connection::open(target.address(number)).await?;
        let shared = Arc::clone(&shared);
        clients.spawn(async move {
            let (placement, operation, wait) = &*shared;
            let mut part = Part::default();
            while !window.is_over() {
                let random = |_| placement.key(number, rand::random::<u32>() as usize);
                let keys: Vec<&str> = (0..shape.pipeline).map(random).collect();
                let sent_at = Instant::now();
                let mut errors = 0;
                for step in &operation.steps {
                    let commands = keys.iter().flat_map(|key| step.iter().map(|it| encode_for(key, it)));
                    let commands: Vec<_> = commands.collect();
                    errors += connection.write(commands.concat(), commands.len(), wait).await?;
                }
                part.count(window, keys.len() as u64, errors, sent_at);
            }
            Ok(part)
        });
    }
    Measurement::of_all(window, clients).await
}
