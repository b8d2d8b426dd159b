//! A single server or a cluster, its connections and its clock.
//!
//! Requests follow MOVED and ASK, but are never repeated after a failure, because only the caller knows what a
//! write of unknown outcome means. The client library's cluster connection would repeat them.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::rc::Rc;
use std::time::{Duration, Instant};

use redis::aio::MultiplexedConnection;
use redis::{Cmd, Pipeline, ServerError, Value, cmd};
use rivermark_commands::value::ValueType;
use rivermark_types::{Slot, versions};
use tokio::sync::OnceCell;
use tokio::time::{sleep, timeout};

use crate::databases::Databases;
use crate::endpoint::{Address, Endpoint};
use crate::fault::{Fault, Result, first_error, if_supported};
use crate::model::{ApproxTime, Info, Key, integer, list, local_ms, text, tuple};

const REDIRECTS_MAX: usize = 5;
/// How long a node may take to show that it serves, before the next one is tried.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
/// No request queues on this connection, so a slow reply on it means that the node hangs.
const PING_CONNECTION: u16 = u16::MAX;
/// Reads have their own connection, so that they do not queue behind writes, which wait for the disk.
const READ_CONNECTION: u16 = 0;
/// A connection runs one transaction at a time.
const WRITE_CONNECTIONS: u16 = 16;

/// A node and a database.
pub(crate) type NodeDatabase = (Address, u32);

type LazyConnection = Rc<OnceCell<MultiplexedConnection>>;

/// The fields of INFO.
pub(crate) type Fields = BTreeMap<String, String>;

/// A row of CLUSTER SLOTS.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SlotRange {
    pub first: u16,
    pub primary: Address,
    pub primary_id: String,
    /// The primary and its replicas.
    pub nodes: BTreeSet<Address>,
}

pub(crate) struct Server {
    endpoint: Endpoint,
    /// Maps the source's database numbers, which keys carry, to this server's.
    databases: Databases,
    connections: RefCell<HashMap<(NodeDatabase, u16), LazyConnection>>,
    /// The node that gets each request first.
    seed: RefCell<Address>,
    /// The id and the nodes of a Rivermark cluster, any of which can be the seed.
    cluster: RefCell<Option<(String, BTreeSet<Address>)>>,
    /// The slots that it has redirected with MOVED, and their nodes.
    moved: RefCell<HashMap<u16, Address>>,
    /// The number of replies to requests with keys, and its value at the last such reply on each connection.
    reply_count: Cell<u64>,
    last_replies: RefCell<BTreeMap<NodeDatabase, u64>>,
    /// The node that last served each slot, and how often that node has changed.
    served_by: RefCell<HashMap<u16, Address>>,
    relocations: Cell<u64>,
    /// How far the server's clock is ahead of this machine's; `None` if it does not allow TIME.
    ahead_ms: Option<i64>,
    /// INFO SERVER at the start; empty if the server does not allow it.
    pub server_info: Fields,
    /// Why it does not answer XINFO POLICY, once it has refused to.
    pub policy_refusal: std::cell::OnceCell<Fault>,
    /// The same for HPTTL.
    pub field_deadline_refusal: std::cell::OnceCell<Fault>,
    /// The same for SPTTL.
    pub member_deadline_refusal: std::cell::OnceCell<Fault>,
    /// Cleared once it has refused MEMORY USAGE.
    pub has_memory_usage: Cell<bool>,
}

impl Server {
    pub fn new(endpoint: Endpoint, databases: Databases) -> Self {
        Self {
            seed: RefCell::new(endpoint.address.clone()),
            endpoint,
            databases,
            connections: RefCell::default(),
            cluster: RefCell::default(),
            moved: RefCell::default(),
            reply_count: Cell::new(0),
            last_replies: RefCell::default(),
            served_by: RefCell::default(),
            relocations: Cell::new(0),
            ahead_ms: None,
            server_info: Fields::new(),
            policy_refusal: std::cell::OnceCell::new(),
            has_memory_usage: Cell::new(true),
            field_deadline_refusal: std::cell::OnceCell::new(),
            member_deadline_refusal: std::cell::OnceCell::new(),
        }
    }

    pub async fn open(&mut self) -> anyhow::Result<()> {
        self.endpoint.log_in().await?;
        // The quickest round trip gives the best estimate.
        let mut samples = Vec::new();
        for _ in 0..5 {
            let sent = local_ms();
            let Some(time) = if_supported(self.send(&cmd("TIME")).await)? else { break };
            let took = local_ms() - sent;
            samples.push((took, time_ms(time)?.saturating_sub(sent + took / 2)));
        }
        self.ahead_ms = samples.into_iter().min().map(|(_, ahead)| ahead);
        self.server_info =
            if_supported(self.info(&(self.address().clone(), 0), &["server"]).await)?.unwrap_or_default();
        Ok(())
    }

    pub fn address(&self) -> &Address {
        &self.endpoint.address
    }

    pub fn describe(&self, node: &Address) -> String {
        self.endpoint.describe(node)
    }

    pub fn has_info(&self) -> bool {
        !self.server_info.is_empty()
    }

    pub fn is_rivermark(&self) -> bool {
        self.server_info.contains_key("rivermark_version")
    }

    /// Whether it has XSTANDBY and XIMPORT WRITE.
    pub fn knows_standbys(&self) -> bool {
        self.is_at_least(versions::STANDBY)
    }

    /// Whether the cluster had this version when it was opened.
    pub fn is_at_least(&self, version: u32) -> bool {
        self.server_info.get("rivermark_cluster_version").and_then(|it| it.parse::<u32>().ok())
            >= Some(version)
    }

    /// Whether the members of a value of this type may expire. Those of a set can since Redis 8.12.
    pub fn may_have_deadlines(&self, kind: ValueType) -> bool {
        match kind {
            ValueType::Hash => {
                let is_too_old = self.is_rivermark() && !self.is_at_least(versions::FIELD_DEADLINES);
                !is_too_old && self.field_deadline_refusal.get().is_none()
            }
            ValueType::Set => !self.is_rivermark() && self.member_deadline_refusal.get().is_none(),
            ValueType::String | ValueType::List | ValueType::SortedSet => false,
        }
    }

    pub fn user(&self) -> &str {
        self.endpoint.user()
    }

    pub fn may_be_rivermark(&self) -> bool {
        self.is_rivermark() || !self.has_info()
    }

    pub fn ahead_ms(&self) -> i64 {
        self.ahead_ms.unwrap_or(0)
    }

    pub fn seed(&self) -> Address {
        self.seed.borrow().clone()
    }

    /// Drops connections and cached redirects, which a failure may have invalidated, and continues with this seed node.
    pub fn reconnect(&self, seed: Address) {
        self.connections.take();
        self.moved.take();
        self.last_replies.take();
        self.seed.replace(seed);
    }

    pub fn disconnect_from(&self, node: &Address) {
        self.connections.borrow_mut().retain(|((address, _), _), _| address != node);
    }

    /// Lets [`Self::fail_over`] choose among the current nodes of the Rivermark cluster with this id.
    pub async fn learn_nodes(&self, cluster_id: &str) -> Result<()> {
        let nodes = self.slot_ranges().await?.into_iter().flat_map(|range| range.nodes).collect();
        self.cluster.replace(Some((cluster_id.to_owned(), nodes)));
        Ok(())
    }

    /// Reconnects to the address that the user gave, or to another node if only that one serves. The addresses that a cluster
    /// announces may lead to another cluster from here, so a node must have the right id.
    pub async fn fail_over(&self) {
        self.reconnect(self.seed());
        let Some((cluster_id, nodes)) = self.cluster.borrow().clone() else { return };
        let id_at = async |node: &Address| {
            Info::parse(self.send_to(&(node.clone(), 0), cmd("XSTANDBY").arg("INFO")).await?)?
                .required("cluster-id", text)
        };
        for node in [self.address()].into_iter().chain(&nodes) {
            if matches!(timeout(PROBE_TIMEOUT, id_at(node)).await, Ok(Ok(id)) if id == cluster_id) {
                return self.reconnect(node.clone());
            }
        }
        self.reconnect(self.address().clone());
    }

    /// The number of replies to requests with keys so far.
    pub fn reply_count(&self) -> u64 {
        self.reply_count.get()
    }

    /// How often the node that serves a slot has changed.
    pub fn relocations(&self) -> u64 {
        self.relocations.get()
    }

    /// The connections that have replied to requests with keys since [`Self::reply_count`] was `since`.
    pub fn node_dbs_read(&self, since: u64) -> BTreeSet<NodeDatabase> {
        self.last_replies
            .borrow()
            .iter()
            .filter(|(_, last)| **last > since)
            .map(|(node_db, _)| node_db.clone())
            .collect()
    }

    /// Sends a command without a key to the seed.
    pub async fn send(&self, command: &Cmd) -> Result<Value> {
        self.send_to(&(self.seed(), 0), command).await
    }

    pub async fn send_to(&self, node_db: &NodeDatabase, command: &Cmd) -> Result<Value> {
        self.send_all(node_db, READ_CONNECTION, [command.clone()])
            .await?
            .pop()
            .ok_or(Fault::Malformed("a reply"))
    }

    /// Like [`Self::send`], for a command that may take long. It uses the connection with this number, which [`Self::send`] does not.
    pub async fn send_apart(&self, connection: u16, command: Cmd) -> Result<Value> {
        let replies = self.send_all(&(self.seed(), 0), READ_CONNECTION + 1 + connection, [command]).await;
        replies?.pop().ok_or(Fault::Malformed("a reply"))
    }

    async fn send_all(
        &self,
        node_db: &NodeDatabase,
        pool_index: u16,
        commands: impl IntoIterator<Item = Cmd>,
    ) -> Result<Vec<Value>> {
        let replies = self.exchange(node_db, pool_index, &pipeline(commands)).await?;
        match first_error(&replies) {
            Some(error) => Err(Fault::of_reply(&self.describe(&node_db.0), error)),
            None => Ok(replies),
        }
    }

    /// Reads sections of INFO. Before Redis 7, INFO takes one section.
    pub async fn info(&self, node_db: &NodeDatabase, sections: &[&str]) -> Result<Fields> {
        let mut fields = Fields::new();
        for reply in self
            .send_all(
                node_db,
                READ_CONNECTION,
                sections.iter().map(|section| cmd("INFO").arg(section).take()),
            )
            .await?
        {
            let lines = text(reply)?;
            let pairs = lines.lines().filter_map(|line| line.split_once(':'));
            fields.extend(pairs.map(|(name, value)| (name.to_owned(), value.to_owned())));
        }
        Ok(fields)
    }

    pub async fn query(&self, key: &Key, command: Cmd) -> Result<Value> {
        self.run(key, READ_CONNECTION, pipeline([command])).await?.pop().ok_or(Fault::Malformed("a reply"))
    }

    /// Like [`query`](Self::query), and also estimates when the server ran the commands.
    pub async fn query_all<const N: usize>(
        &self,
        key: &Key,
        commands: [Cmd; N],
    ) -> Result<(ApproxTime, [Value; N])> {
        let start = Instant::now();
        let replies = self.run(key, READ_CONNECTION, pipeline(commands)).await?;
        let uncertainty_ms = start.elapsed().as_millis() as u64;
        let ms = local_ms() - (uncertainty_ms / 2) as i64;
        Ok((ApproxTime { ms, uncertainty_ms }, tuple(Value::Array(replies))?))
    }

    /// Sends two commands for each key, in one pipeline for each node and database, and estimates when they ran. A key that gets an
    /// error, such as a redirect, has no replies.
    pub async fn query_each<const N: usize>(
        &self,
        requests: Vec<(&Key, [Cmd; N])>,
    ) -> Result<(ApproxTime, Vec<Option<[Value; N]>>)> {
        let start = Instant::now();
        let mut results = vec![None; requests.len()];
        let mut by_node: BTreeMap<NodeDatabase, (Pipeline, Vec<(usize, u16)>)> = BTreeMap::new();
        for (index, (key, commands)) in requests.into_iter().enumerate() {
            let slot = Slot::of(&key.name.0).get();
            let node = self.moved.borrow().get(&slot).cloned().unwrap_or_else(|| self.seed());
            let (pipeline, keys) = by_node.entry((node, key.database)).or_default();
            for command in commands {
                pipeline.add_command(command);
            }
            keys.push((index, slot));
        }
        for (node_db, (pipeline, keys)) in by_node {
            let mut replies = self.exchange(&node_db, READ_CONNECTION, &pipeline).await?.into_iter();
            for (index, slot) in keys {
                let own = <[Value; N]>::try_from(Vec::from_iter(replies.by_ref().take(N))).ok();
                results[index] = own.filter(|own| first_error(own).is_none());
                if results[index].is_some() {
                    self.record_reply(slot, &node_db, None);
                }
            }
        }
        let uncertainty_ms = start.elapsed().as_millis() as u64;
        Ok((ApproxTime { ms: local_ms() - (uncertainty_ms / 2) as i64, uncertainty_ms }, results))
    }

    /// Like [`query`](Self::query), and also gets the server's time for the command.
    pub async fn query_timed(&self, key: &Key, command: Cmd) -> Result<(ApproxTime, Value)> {
        // Rivermark answers TIME only after all requests before it, and would no longer batch the reads of a pipeline.
        let Some(ahead_ms) = self.ahead_ms.filter(|_| !self.is_rivermark()) else {
            return self.query_all(key, [command]).await.map(|(now, [reply])| (now, reply));
        };
        let (estimate, [time, reply]) = self.query_all(key, [cmd("TIME"), command]).await?;
        Ok((ApproxTime { ms: time_ms(time)?.saturating_sub(ahead_ms), ..estimate }, reply))
    }

    /// Applies all commands or none. In a plain pipeline, the server could refuse one and accept the next.
    pub async fn apply(&self, key: &Key, commands: Vec<Cmd>) -> Result<()> {
        let commands = if commands.len() == 1 { pipeline(commands) } else { transaction(commands) };
        self.run(key, 1 + Slot::of(&key.name.0).get() % WRITE_CONNECTIONS, commands).await.map(drop)
    }

    /// Applies commands about several keys of a database as one transaction. Returns their replies, or `None` if the server has
    /// refused the transaction as a whole.
    pub async fn apply_together(
        &self,
        database: u32,
        pool_index: usize,
        commands: Vec<Cmd>,
    ) -> Result<Option<Vec<Value>>> {
        let node_db = (self.seed(), database);
        let pool_index = 1 + pool_index as u16 % WRITE_CONNECTIONS;
        match self.exchange(&node_db, pool_index, &transaction(commands)).await?.pop() {
            Some(Value::ServerError(error)) => match Fault::of_reply(&self.describe(&node_db.0), &error) {
                fault @ Fault::Unavailable(_) if !is_redirect(&error) => Err(fault),
                _ => Ok(None),
            },
            reply => list(reply.unwrap_or(Value::Nil)).map(Some),
        }
    }

    /// Sends commands for one key to the node that has it. Any error reply fails the call.
    async fn run(&self, key: &Key, pool_index: u16, commands: Pipeline) -> Result<Vec<Value>> {
        let slot = Slot::of(&key.name.0).get();
        let mut node_db =
            (self.moved.borrow().get(&slot).cloned().unwrap_or_else(|| self.seed()), key.database);
        let mut is_migrating = false;
        let mut redirects = 0;
        loop {
            let replies = if is_migrating {
                let asking =
                    pipeline(commands.cmd_iter().flat_map(|command| [cmd("ASKING"), command.clone()]));
                self.exchange(&node_db, pool_index, &asking).await?.into_iter().skip(1).step_by(2).collect()
            } else {
                self.exchange(&node_db, pool_index, &commands).await?
            };
            let error = first_error(&replies);
            self.record_reply(slot, &node_db, error.map(ServerError::code));
            let Some(error) = error else { return Ok(replies) };
            let follows = is_redirect(error) && redirects < REDIRECTS_MAX;
            let Some(next) = error.details().filter(|_| follows).and_then(|to| redirect(to, &node_db.0))
            else {
                return Err(self.fault(key, &node_db.0, error));
            };
            node_db.0 = next;
            is_migrating = error.code() == "ASK";
            redirects += 1;
            if !is_migrating {
                self.moved.borrow_mut().insert(slot, node_db.0.clone());
            }
        }
    }

    fn record_reply(&self, slot: u16, node_db: &NodeDatabase, error: Option<&str>) {
        // MOVED says nothing about the key, and may come from a replica.
        if error == Some("MOVED") {
            return;
        }
        self.reply_count.update(|reply_count| reply_count + 1);
        self.last_replies.borrow_mut().insert(node_db.clone(), self.reply_count.get());
        let mut served_by = self.served_by.borrow_mut();
        if error != Some("ASK") && served_by.get(&slot) != Some(&node_db.0) {
            let is_relocated = served_by.insert(slot, node_db.0.clone()).is_some();
            self.relocations.update(|relocations| relocations + u64::from(is_relocated));
        }
    }

    pub fn fault(&self, key: &Key, node: &Address, error: &ServerError) -> Fault {
        Fault::of_stream_reply(&format!("{key} at {}", self.describe(node)), error)
    }

    /// Sends commands to a node, and returns the replies. Does not wait for the reply's timeout if the node hangs, and another one can take
    /// its place.
    async fn exchange(
        &self,
        node_db: &NodeDatabase,
        pool_index: u16,
        commands: &Pipeline,
    ) -> Result<Vec<Value>> {
        let has_other_nodes = self.cluster.borrow().as_ref().is_some_and(|(_, nodes)| nodes.len() > 1);
        tokio::select! {
            biased;
            replies = self.round_trip(node_db, pool_index, commands) => replies,
            fault = self.until_unresponsive(&node_db.0), if has_other_nodes => Err(fault),
        }
    }

    /// Waits until a node stops answering probes. Any reply to the probe will do, so the user needs no permission for it.
    async fn until_unresponsive(&self, node: &Address) -> Fault {
        loop {
            sleep(PROBE_TIMEOUT).await;
            let node_db = (node.clone(), 0);
            let ping = pipeline([cmd("PING")]);
            if timeout(PROBE_TIMEOUT, Box::pin(self.round_trip(&node_db, PING_CONNECTION, &ping)))
                .await
                .is_err()
            {
                return Fault::Unavailable(format!("{} does not respond", self.describe(node)));
            }
        }
    }

    async fn round_trip(
        &self,
        node_db: &NodeDatabase,
        pool_index: u16,
        commands: &Pipeline,
    ) -> Result<Vec<Value>> {
        let node = &node_db.0;
        let database = self.databases.at_target(node_db.1);
        let shared = Rc::clone(
            self.connections.borrow_mut().entry(((node.clone(), database), pool_index)).or_default(),
        );
        let connect = || Box::pin(self.endpoint.connect(node, database));
        let mut connection = shared.get_or_try_init(connect).await?.clone();
        let replies = connection.send_packed_commands(commands, 0, commands.len()).await;
        replies.map_err(|error| self.endpoint.unreachable(node, &error))
    }

    /// Returns the ranges of slots in order. There are none if the server is not part of a cluster.
    pub async fn slot_ranges(&self) -> Result<Vec<SlotRange>> {
        let rows = match self.send(cmd("CLUSTER").arg("SLOTS")).await {
            // Mistaking a cluster node for a standalone server would miss the streams of all other nodes.
            Err(Fault::Forbidden(reason) | Fault::Refused(reason))
                if self.hello("mode").await? == "cluster" =>
            {
                return Err(Fault::Refused(format!("{reason}. In a cluster, the user needs +cluster|slots")));
            }
            other => if_supported(other)?.map_or(Ok(Vec::new()), list)?,
        };
        let number = |reply| integer(reply)?.try_into().map_err(|_| Fault::Malformed("a slot or a port"));
        let node = |reply| -> Result<_> {
            let [host, port, id] = tuple(reply)?;
            Ok((announced(&text(host).unwrap_or_default(), number(port)?, &self.seed()), text(id)?))
        };
        let range = |row: Value| {
            let nodes =
                list(row.clone())?.into_iter().skip(2).map(|it| Ok(node(it)?.0)).collect::<Result<_>>()?;
            let [first, _, primary] = tuple(row)?;
            let (primary, primary_id) = node(primary)?;
            Ok(SlotRange { first: number(first)?, primary, primary_id, nodes })
        };
        let mut ranges: Vec<SlotRange> = rows.into_iter().map(range).collect::<Result<_>>()?;
        ranges.sort_by_key(|range| range.first);
        Ok(ranges)
    }

    /// A field of the reply to HELLO, which needs no permissions. Empty before Redis 6.
    pub async fn hello(&self, field: &'static str) -> Result<String> {
        let Some(hello) = if_supported(self.send(cmd("HELLO").arg(2)).await)? else {
            return Ok(String::new());
        };
        Ok(Info::parse(hello)?.required(field, text).unwrap_or_default())
    }
}

fn pipeline(commands: impl IntoIterator<Item = Cmd>) -> Pipeline {
    let mut pipeline = Pipeline::new();
    for command in commands {
        pipeline.add_command(command);
    }
    pipeline
}

fn transaction(commands: Vec<Cmd>) -> Pipeline {
    pipeline([cmd("MULTI")].into_iter().chain(commands).chain([cmd("EXEC")]))
}

fn is_redirect(error: &ServerError) -> bool {
    matches!(error.code(), "MOVED" | "ASK")
}

/// Reads the `SLOT HOST:PORT` of a redirect.
fn redirect(details: &str, sender: &Address) -> Option<Address> {
    let (host, port) = details.split_once(' ')?.1.rsplit_once(':')?;
    Some(announced(host, port.parse().ok()?, sender))
}

/// An empty host means the host of the node that replied.
pub(crate) fn announced(host: &str, port: u16, sender: &Address) -> Address {
    let host = if host.is_empty() { &sender.host } else { host.trim_matches(['[', ']']) };
    Address { host: host.to_owned(), port }
}

fn time_ms(reply: Value) -> Result<i64> {
    let [seconds, micros] = tuple(reply)?;
    Ok(integer(seconds)?.saturating_mul(1000).saturating_add(integer(micros)? / 1000))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn redirects_name_a_node() {
        let sender = Address { host: "old".to_owned(), port: 1 };
        let read = |details| redirect(details, &sender).map(|node| node.to_string()).unwrap_or_default();
        assert_eq!(
            ["7 b:2", "7 :2", "7 ::1:2", "7 [::1]:2"].map(read),
            ["b:2", "old:2", "[::1]:2", "[::1]:2"]
        );
        assert_eq!(["", "7", "7 b", "7 b:70000"].map(read), [""; 4]);
    }
}
