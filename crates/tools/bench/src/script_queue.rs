//! Measures a job queue that works as BullMQ does: each step of a job is a script over several keys, sent one at a time.

use std::time::Instant;

use anyhow::Result;
use tokio::task::JoinSet;

use crate::arguments::{BenchArguments, Shape, Target};
use crate::connection::Connection;
use crate::measurement::{Measurement, Part, Window};
use crate::prepare::load_script;
use crate::reply::strings;

/// The keys are the counter of ids, the waiting jobs, the active jobs and the events. `ARGV[1]` is the prefix of the jobs' keys.
const ADD: &str = "
    local id = redis.call('INCR', KEYS[1])
    redis.call('HSET', ARGV[1] .. id, 'data', ARGV[2], 'attempts', 0)
    redis.call('LPUSH', KEYS[2], id)
    redis.call('XADD', KEYS[4], 'MAXLEN', '~', 10000, '*', 'event', 'waiting', 'job', id)
    return id";
const TAKE: &str = "
    local id = redis.call('RPOPLPUSH', KEYS[2], KEYS[3])
    if not id then return end
    redis.call('SET', ARGV[1] .. id .. ':lock', 'worker', 'PX', 30000)
    redis.call('HINCRBY', ARGV[1] .. id, 'attempts', 1)
    redis.call('XADD', KEYS[4], 'MAXLEN', '~', 10000, '*', 'event', 'active', 'job', id)
    return {id, redis.call('HGET', ARGV[1] .. id, 'data')}";
const FINISH: &str = "
    if redis.call('GET', ARGV[1] .. ARGV[2] .. ':lock') ~= 'worker' then return redis.error_reply('the lock is lost') end
    redis.call('LREM', KEYS[3], -1, ARGV[2])
    redis.call('DEL', ARGV[1] .. ARGV[2], ARGV[1] .. ARGV[2] .. ':lock')
    return redis.call('XADD', KEYS[4], 'MAXLEN', '~', 10000, '*', 'event', 'completed', 'job', ARGV[2])";

struct Client {
    connection: Connection,
    /// The keys, and then the prefix.
    names: [String; 5],
    wait: Vec<u8>,
}

/// Each connection of the shape adds a job, takes one, and finishes it.
pub async fn measure(target: &Target, shape: Shape, arguments: &BenchArguments) -> Result<Measurement> {
    let hashes = [
        load_script(target, ADD).await?,
        load_script(target, TAKE).await?,
        load_script(target, FINISH).await?,
    ];
    let window = Window::begin(arguments);
    let mut clients = JoinSet::new();
    for number in 0..shape.connections {
        let client = Client {
            connection: Connection::open(target.address(number)).await?,
            names: ["id", "wait", "active", "events", ""]
                .map(|name| format!("{}{{queue}}:{name}", arguments.key(number))),
            wait: target.wait(),
        };
        clients.spawn(client.run(hashes.clone(), arguments.value(), window));
    }
    Measurement::of_all(window, clients).await
}

impl Client {
    async fn run(mut self, [add, take, finish]: [String; 3], data: String, window: Window) -> Result<Part> {
        let mut part = Part::default();
        while !window.is_over() {
            let sent_at = Instant::now();
            self.call(&add, &data).await?;
            let job = self.call(&take, "").await?;
            if let Some(id) = strings(&job).first() {
                self.call(&finish, str::from_utf8(id)?).await?;
                part.count(window, 1, 0, sent_at);
            }
        }
        Ok(part)
    }

    async fn call(&mut self, hash: &str, argument: &str) -> Result<bytes::Bytes> {
        let mut words = vec!["EVALSHA", hash, "4"];
        words.extend(self.names.iter().map(String::as_str));
        words.push(argument);
        self.connection.call_and_wait(&words, &self.wait).await
    }
}
