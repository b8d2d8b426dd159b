//! One side of the import: a single server or a cluster, its connections and its clock.
//!
//! Requests follow MOVED and ASK, but are never repeated after a failure, because only the caller knows what a
//! write of unknown outcome means. The client library's cluster connection would repeat them.

use std::cell::RefCell;
use std::collections::{BTreeMap, HashMap};
use std::rc::Rc;
use std::time::{Instant, SystemTime};

use redis::aio::MultiplexedConnection;
use redis::{Cmd, Pipeline, Value, cmd};
use rivermark_types::Slot;
use tokio::sync::OnceCell;

use crate::endpoint::{Address, Endpoint};
use crate::fault::{Fault, Result, first_error, if_offered};
use crate::model::{Info, Key, Moment, integer, is_text, list, text, tuple};

const REDIRECTS_MAX: usize = 5;

/// A node, a database, and which of the connections to them.
type Lane = (Address, u8, u16);

pub(crate) struct Server {
    endpoint: Endpoint,
    /// Connections per node and database. A stream always uses the same one.
    lanes: u16,
    connections: RefCell<HashMap<Lane, Rc<OnceCell<MultiplexedConnection>>>>,
    /// The slots that the endpoint has redirected.
    moved: RefCell<HashMap<u16, Address>>,
    /// How far the server's clock is ahead of this machine's; `None` if it withholds TIME.
    ahead_ms: Option<i64>,
}

impl Server {
    pub fn new(endpoint: Endpoint, lanes: u16) -> Self {
        Self { endpoint, lanes, connections: RefCell::default(), moved: RefCell::default(), ahead_ms: None }
    }

    pub async fn open(&mut self) -> anyhow::Result<()> {
        self.endpoint.log_in().await?;
        // The quickest round trip gives the best estimate.
        let mut samples = Vec::new();
        for _ in 0..5 {
            let sent = local_ms();
            let Some(time) = if_offered(self.ask(&cmd("TIME")).await)? else { break };
            let took = local_ms() - sent;
            samples.push((took, time_ms(time)?.saturating_sub(sent + took / 2)));
        }
        self.ahead_ms = samples.into_iter().min().map(|(_, ahead)| ahead);
        Ok(())
    }

    pub fn address(&self) -> &Address {
        &self.endpoint.address
    }

    pub fn ahead_ms(&self) -> i64 {
        self.ahead_ms.unwrap_or(0)
    }

    /// Forgets connections and redirects, after a failure that may have made them useless.
    pub fn disconnect(&self) {
        self.connections.take();
        self.moved.take();
    }

    /// Sends a command without a key to the endpoint.
    pub async fn ask(&self, command: &Cmd) -> Result<Value> {
        self.ask_node(self.address(), 0, command).await
    }

    pub async fn ask_node(&self, node: &Address, database: u8, command: &Cmd) -> Result<Value> {
        let mut replies = self.exchange((node.clone(), database, 0), &pipeline([command.clone()])).await?;
        match first_error(&replies) {
            Some(error) => Err(Fault::of_reply(&self.endpoint.describe(node), error)),
            None => replies.pop().ok_or(Fault::Malformed("a reply")),
        }
    }

    pub async fn query(&self, key: &Key, command: Cmd) -> Result<Value> {
        self.run(key, vec![command]).await?.pop().ok_or(Fault::Malformed("a reply"))
    }

    /// Like [`run`](Self::run), and also returns when the server ran the commands.
    pub async fn query_timed<const N: usize>(
        &self,
        key: &Key,
        commands: [Cmd; N],
    ) -> Result<(Moment, [Value; N])> {
        let (start, ahead_ms) = (Instant::now(), self.ahead_ms);
        let time = ahead_ms.map(|_| cmd("TIME"));
        let mut replies = self.run(key, time.into_iter().chain(commands).collect()).await?;
        let ms = match ahead_ms {
            Some(ahead_ms) => time_ms(replies.remove(0))?.saturating_sub(ahead_ms),
            None => local_ms(),
        };
        Ok((Moment { ms, uncertainty_ms: start.elapsed().as_millis() as u64 }, tuple(Value::Array(replies))?))
    }

    /// Applies all commands or none. In a plain pipeline, the server could refuse one and accept the next.
    pub async fn apply(&self, key: &Key, mut commands: Vec<Cmd>) -> Result<()> {
        if commands.len() > 1 {
            commands.insert(0, cmd("MULTI"));
            commands.push(cmd("EXEC"));
        }
        if !commands.is_empty() {
            self.run(key, commands).await?;
        }
        Ok(())
    }

    /// Sends commands about one key to the node that has it. No reply is an error.
    async fn run(&self, key: &Key, commands: Vec<Cmd>) -> Result<Vec<Value>> {
        let slot = Slot::of(&key.name.0).get();
        let commands = pipeline(commands);
        let mut node = self.moved.borrow().get(&slot).unwrap_or(self.address()).clone();
        let (mut is_migrating, mut redirects) = (false, 0);
        loop {
            let lane = (node.clone(), key.database, slot % self.lanes);
            let replies = if is_migrating {
                let asking =
                    pipeline(commands.cmd_iter().flat_map(|command| [cmd("ASKING"), command.clone()]));
                self.exchange(lane, &asking).await?.into_iter().skip(1).step_by(2).collect()
            } else {
                self.exchange(lane, &commands).await?
            };
            let Some(error) = first_error(&replies) else { return Ok(replies) };
            let follows = matches!(error.code(), "MOVED" | "ASK") && redirects < REDIRECTS_MAX;
            let Some(next) = error.details().filter(|_| follows).and_then(|to| redirect(to, &node)) else {
                return Err(Fault::of_reply(&format!("{key} at {}", self.endpoint.describe(&node)), error));
            };
            (node, is_migrating, redirects) = (next, error.code() == "ASK", redirects + 1);
            if !is_migrating {
                self.moved.borrow_mut().insert(slot, node.clone());
            }
        }
    }

    async fn exchange(&self, lane: Lane, commands: &Pipeline) -> Result<Vec<Value>> {
        let shared = Rc::clone(self.connections.borrow_mut().entry(lane.clone()).or_default());
        let (node, database, _) = lane;
        let connect = || Box::pin(self.endpoint.connect(&node, database));
        let mut connection = shared.get_or_try_init(connect).await?.clone();
        let replies = connection.send_packed_commands(commands, 0, commands.len()).await;
        replies.map_err(|error| self.endpoint.unreachable(&node, &error))
    }

    /// The nodes that lead slots, with their ids. Empty if the server is not part of a cluster.
    pub async fn leaders(&self) -> Result<BTreeMap<Address, String>> {
        let ranges = match self.ask(cmd("CLUSTER").arg("SLOTS")).await {
            // Taking a node of a cluster for a single server would miss the streams of all other nodes.
            Err(Fault::Forbidden(reason) | Fault::Refused(reason)) if self.is_cluster().await? => {
                return Err(Fault::Refused(format!("{reason}. In a cluster, the user needs +cluster|slots")));
            }
            other => if_offered(other)?.map_or(Ok(Vec::new()), list)?,
        };
        let leader = |range| {
            let [_, _, leader] = tuple(range)?;
            let [host, port, id] = tuple(leader)?;
            let port = integer(port)?.try_into().map_err(|_| Fault::Malformed("a port"))?;
            Ok((announced(&text(host).unwrap_or_default(), port, self.address()), text(id)?))
        };
        ranges.into_iter().map(leader).collect()
    }

    /// Asks HELLO, which needs no rights.
    async fn is_cluster(&self) -> Result<bool> {
        let Some(hello) = if_offered(self.ask(cmd("HELLO").arg(2)).await)? else { return Ok(false) };
        Ok(Info::parse(hello)?.required("mode", text).is_ok_and(|mode| mode == "cluster"))
    }

    /// The fields of a section of INFO; none if the server withholds it.
    pub async fn info(&self, section: &str) -> Result<BTreeMap<String, String>> {
        let info = if_offered(self.ask(cmd("INFO").arg(section)).await)?.map_or(Ok(String::new()), text)?;
        let fields = info.lines().filter_map(|line| line.split_once(':'));
        Ok(fields.map(|(name, value)| (name.to_owned(), value.to_owned())).collect())
    }

    /// Fails for a replica that has lost its leader, which would look like a source that nobody writes to.
    pub async fn ensure_current(&self) -> Result<()> {
        match if_offered(self.ask(&cmd("ROLE")).await)?.map(tuple) {
            Some(Ok([_, _, _, link, _])) if !is_text(&link, "connected") => Err(Fault::Unavailable(format!(
                "{} is a replica that is not connected to its leader, so it may be out of date",
                self.endpoint.describe(self.address())
            ))),
            _ => Ok(()),
        }
    }
}

fn pipeline(commands: impl IntoIterator<Item = Cmd>) -> Pipeline {
    let mut pipeline = Pipeline::new();
    for command in commands {
        pipeline.add_command(command);
    }
    pipeline
}

/// Reads the `SLOT HOST:PORT` of a redirect.
fn redirect(details: &str, asked: &Address) -> Option<Address> {
    let (host, port) = details.split_once(' ')?.1.rsplit_once(':')?;
    Some(announced(host, port.parse().ok()?, asked))
}

/// An empty host stands for that of the node that was asked.
fn announced(host: &str, port: u16, asked: &Address) -> Address {
    let host = if host.is_empty() { &asked.host } else { host.trim_matches(['[', ']']) };
    Address { host: host.to_owned(), port }
}

fn time_ms(reply: Value) -> Result<i64> {
    let [seconds, micros] = tuple(reply)?;
    Ok(integer(seconds)?.saturating_mul(1000).saturating_add(integer(micros)? / 1000))
}

fn local_ms() -> i64 {
    SystemTime::UNIX_EPOCH.elapsed().map_or(0, |since| since.as_millis() as i64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn redirects_name_a_node() {
        let asked = Address { host: "old".to_owned(), port: 1 };
        let read = |details| redirect(details, &asked).map(|node| node.to_string()).unwrap_or_default();
        assert_eq!(
            ["7 b:2", "7 :2", "7 ::1:2", "7 [::1]:2"].map(read),
            ["b:2", "old:2", "[::1]:2", "[::1]:2"]
        );
        assert_eq!(["", "7", "7 b", "7 b:70000"].map(read), [""; 4]);
    }
}
