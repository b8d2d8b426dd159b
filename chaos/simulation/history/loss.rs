//! Damages an entry on every replica. Only the commands that need it may be refused, they must change nothing, and the shard
//! must go on under any leader. Entries go only by a command, unless the replay of a log needs them.
//!
//! This runs on the repaired cluster, because the other clients expect all their entries.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use rand::rngs::StdRng;
use rand::{Rng, RngExt, SeedableRng};
use rivermark_fs::FileSystem;
use rivermark_raft::{ReplicaError, ReplicaStatus};
use rivermark_tests::Reply as Wire;
use rivermark_workload::Connection;
use tokio::time::{Instant, sleep};

use super::files;
use crate::cluster::{ClusterSpec, Machine, RESP_PORT, RETRY_MS_MAX, host};
use crate::final_checks::{ask, minorities, run_doctor};
use crate::network::SimulatedSocket;

/// Entries are added and written out in three runs of this many. No frame spans two, so the first and the last stay intact.
const RUN_ENTRIES: u64 = 12;
const LOST: u64 = 18;
/// Random bytes do not compress, so a value can be found in the files.
const VALUE_BYTES: usize = 900;
/// A RENAME that makes no progress is retried twice as long as other commands.
const REPLY_TIMEOUT: Duration = Duration::from_millis(3 * RETRY_MS_MAX);
const TIMEOUT: Duration = Duration::from_secs(30);
const POLL_PAUSE: Duration = Duration::from_millis(100);
/// Long enough for followers to apply what is committed, and for a node that is to be down to stop.
const SETTLE_TIME: Duration = Duration::from_millis(300);
const REFUSAL: &str = "are damaged on every replica";

struct Loss<'a> {
    spec: ClusterSpec,
    machines: &'a [Arc<Machine>],
    down: &'a RefCell<BTreeSet<u64>>,
    random: StdRng,
    key: String,
    /// In another shard, if there is one.
    other_key: String,
    entries: BTreeMap<u64, Vec<u8>>,
}

/// `tags` has a hash tag for each shard, and `down` are the nodes that the driver keeps down.
///
/// # Errors
/// Says what the cluster did wrong.
pub async fn check(
    spec: ClusterSpec,
    tags: &[String],
    machines: &[Arc<Machine>],
    down: &RefCell<BTreeSet<u64>>,
    seed: u64,
) -> Result<()> {
    let [key, other_key] =
        [(0, "lost"), (tags.len() - 1, "other")].map(|(shard, name)| format!("{}{name}", tags[shard]));
    let spec = ClusterSpec { shards: tags.len() as u32, ..spec };
    let random = StdRng::seed_from_u64(seed);
    let entries = BTreeMap::new();
    let mut loss = Loss { spec, machines, down, random, key, other_key, entries };
    let checked = loss.run().await;
    down.take();
    checked
}

impl Loss<'_> {
    async fn run(&mut self) -> Result<()> {
        self.write().await?;
        let is_replayed = self.random.random_ratio(1, 2);
        if is_replayed {
            let claim = ["XCLAIM", &self.key, "early", "c", "0", &LOST.to_string()];
            ask(&mut self.without(BTreeSet::new()).await?, &claim).await?;
        }
        let hosts = self.damage().await?;
        if is_replayed && self.random.random() {
            return self.check_replay_is_exact().await;
        }
        for disk in self.machines.iter().map(|machine| machine.files()) {
            for path in &files::replay_copies(&disk) {
                disk.remove(path)?;
            }
        }
        match self.random.random_range(0..3) {
            _ if is_replayed && self.is_amended().await? => return self.check_amended().await,
            0 if self.spec.shards > 1 => self.rename_before_the_damage_is_known(hosts[0]).await?,
            1 => self.read_before_the_loss_is_certain(&hosts).await?,
            _ => {
                let read = ["XREADGROUP", "GROUP", "late", "c", "STREAMS", &self.key, ">"];
                let reply = self.without(BTreeSet::new()).await?.command(&read).await?;
                ensure!(is_refusal(&reply), "the first command to meet the damage got {reply:?}");
            }
        }
        let (first, last) = self.await_detection(&hosts).await?;
        for minority in minorities(&self.spec) {
            let mut client = self.without(minority.clone()).await?;
            let sent = self.send_commands(&mut client, first, last).await;
            sent.with_context(|| format!("with nodes {minority:?} down"))?;
        }
        let mut client = self.without(BTreeSet::new()).await?;
        if self.random.random() {
            ask(&mut client, &["XTRIM", &self.key, "MINID", &(last + 1).to_string()]).await?;
            self.entries.retain(|id, _| *id > last);
        } else {
            let loss = ask(&mut client, &["XDELDAMAGED", &self.key, "-", "+"]).await?;
            ensure!(
                loss.items().get(1) == Some(&Wire::Integer((last - first + 1) as i64)),
                "XDELDAMAGED got {loss:?}"
            );
            self.entries.retain(|id, _| !(first..=last).contains(id));
        }
        self.deliver_the_rest().await
    }

    async fn deliver_the_rest(&self) -> Result<()> {
        let read = ["XREADGROUP", "GROUP", "late", "c", "STREAMS", &self.key, ">"];
        let read = ask(&mut self.without(BTreeSet::new()).await?, &read).await?;
        let delivered = read.items().first().and_then(|stream| stream.items().get(1));
        ensure!(
            delivered == Some(&self.range(0, u64::MAX)),
            "without the damaged entries, a group got {read:?}"
        );
        run_doctor().await.map(drop)
    }

    /// With its copies, a replay gives up nothing. Entries that it has not read may be lost.
    async fn check_replay_is_exact(&self) -> Result<()> {
        ensure!(
            !self.is_amended().await?,
            "a replay has given up entries, although no replica had lost power"
        );
        ask(&mut self.without(BTreeSet::new()).await?, &["DEL", &self.key]).await?;
        let deadline = Instant::now() + TIMEOUT;
        while let Err(finding) = run_doctor().await {
            ensure!(Instant::now() < deadline, "after the damaged stream was deleted: {finding}");
            sleep(POLL_PAUSE).await;
        }
        Ok(())
    }

    /// No amendment is needed if a snapshot has covered the log entry in time.
    async fn is_amended(&self) -> Result<bool> {
        let length = ask(&mut self.without(BTreeSet::new()).await?, &["XLEN", &self.key]).await?;
        Ok(length != Wire::Integer(self.entries.len() as i64))
    }

    /// Only the damaged entries may be gone, also after another replay.
    async fn check_amended(&mut self) -> Result<()> {
        let left = ask(&mut self.without(BTreeSet::new()).await?, &["XRANGE", &self.key, "-", "+"]).await?;
        let id_of = |entry: &Wire| rivermark_workload::replies::id(entry.items().first()?).map(|id| id.ms);
        let left: BTreeSet<u64> = left.items().iter().filter_map(id_of).collect();
        let gone: Vec<u64> =
            self.entries.extract_if(.., |id, _| !left.contains(id)).map(|(id, _)| id).collect();
        let is_narrow = gone.iter().all(|id| (RUN_ENTRIES / 2..=2 * RUN_ENTRIES).contains(id));
        ensure!(gone.contains(&LOST) && is_narrow, "an amendment has removed {gone:?}");
        self.down.replace((1..=self.spec.nodes).collect());
        sleep(SETTLE_TIME).await;
        self.deliver_the_rest().await
    }

    /// The group `early` has all entries pending, and `late` has read none.
    async fn write(&mut self) -> Result<()> {
        let mut client = self.without(BTreeSet::new()).await?;
        for group in ["early", "late"] {
            ask(&mut client, &["XGROUP", "CREATE", &self.key, group, "0", "MKSTREAM"]).await?;
        }
        for _ in 0..3 {
            for _ in 0..RUN_ENTRIES {
                let reply = self.add(&mut client).await?;
                ensure!(!reply.is_error(), "XADD got {reply:?}");
            }
            ask(&mut client, &["XREADGROUP", "GROUP", "early", "c", "STREAMS", &self.key, ">"]).await?;
            sleep(SETTLE_TIME).await;
            for machine in self.machines.iter().filter(|machine| !machine.replicas().is_empty()) {
                ask(&mut connect(machine.id).await?, &["SAVE"]).await?;
            }
        }
        Ok(())
    }

    /// Stops all nodes, which empties their caches. Returns those that have the entry.
    async fn damage(&self) -> Result<Vec<u64>> {
        self.down.replace((1..=self.spec.nodes).collect());
        sleep(SETTLE_TIME).await;
        let value = &self.entries[&LOST][..16];
        let mut hosts = BTreeSet::new();
        for machine in self.machines {
            let disk = machine.files();
            for path in files::all_paths(&disk) {
                let bytes = disk.file_bytes(&path).unwrap_or_default();
                for (at, _) in bytes.windows(value.len()).enumerate().filter(|(_, bytes)| *bytes == value) {
                    disk.flip_bit(&path, 8 * at as u64);
                    machine.history.lock().expects_damage = true;
                    hosts.insert(machine.id);
                }
            }
        }
        ensure!(
            hosts.len() == self.spec.replication as usize,
            "the entry is in the files of nodes {hosts:?}"
        );
        Ok(hosts.into_iter().collect())
    }

    /// While a replica is down, the move can neither go on nor be given up.
    async fn rename_before_the_damage_is_known(&self, absent: u64) -> Result<()> {
        let rename = ["RENAME", &self.key, &self.other_key];
        let reply = self.without([absent].into()).await?.command(&rename).await?;
        ensure!(reply.is_error(), "RENAME got {reply:?}, although the stream cannot arrive");
        let mut client = self.without(BTreeSet::new()).await?;
        let deadline = Instant::now() + TIMEOUT;
        while client.command(&["EXISTS", &self.key]).await? != Wire::Integer(1) {
            ensure!(Instant::now() < deadline, "after RENAME got {reply:?}, the stream has not returned");
            sleep(POLL_PAUSE).await;
        }
        let copies = ask(&mut client, &["EXISTS", &self.other_key]).await?;
        ensure!(copies == Wire::Integer(0), "after RENAME got {reply:?}, both keys exist");
        Ok(())
    }

    /// If the read were committed, the shard would stop once the absent replica turns out to lack the entry too.
    async fn read_before_the_loss_is_certain(&self, hosts: &[u64]) -> Result<()> {
        let mut client = self.without([hosts[0]].into()).await?;
        let deadline = Instant::now() + TIMEOUT;
        while !self.all_report(&hosts[1..], &self.key) {
            let reply = client.command(&["XRANGE", &self.key, "-", "+"]).await?;
            ensure!(reply.is_error() && Instant::now() < deadline, "no finding yet; XRANGE got {reply:?}");
        }
        let reply = client.command(&["XREADGROUP", "GROUP", "late", "c", "STREAMS", &self.key, ">"]).await?;
        ensure!(reply.is_error(), "XREADGROUP got {reply:?}");
        Ok(())
    }

    /// Whether each of these nodes has a finding about the stream with this text.
    fn all_report(&self, nodes: &[u64], text: &str) -> bool {
        let reports = |of: ReplicaStatus| match of.failure {
            Some(ReplicaError::HistoryDamaged(what)) => what.contains(text) && what.contains(&self.key),
            _ => false,
        };
        let mut machines = self.machines.iter().filter(|machine| nodes.contains(&machine.id));
        machines.all(|machine| machine.replicas().into_iter().any(reports))
    }

    /// Returns the first and the last entry that the error names, once every replica knows of them.
    async fn await_detection(&self, hosts: &[u64]) -> Result<(u64, u64)> {
        let mut client = self.without(BTreeSet::new()).await?;
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let Wire::Error(error) = client.command(&["XRANGE", &self.key, "-", "+"]).await? else {
                bail!("XRANGE has returned the damaged entries, or left them out");
            };
            if error.contains(REFUSAL) && self.all_report(hosts, REFUSAL) {
                let mut ids = error.split(' ').filter_map(|word| word.strip_suffix("-0")?.parse().ok());
                let is_narrow =
                    |(first, last): &(u64, u64)| *first >= RUN_ENTRIES / 2 && *last <= 2 * RUN_ENTRIES;
                let range = ids.next().zip(ids.next()).filter(is_narrow);
                let (first, last) = range.with_context(|| format!("XRANGE got {error}"))?;
                if (first..=last).contains(&LOST) {
                    return Ok((first, last));
                }
                // The error has the range in the log, which the leader widens before the shard's next write.
                ask(&mut client, &["DEL", &format!("{}:missing", self.key)]).await?;
            }
            ensure!(Instant::now() < deadline, "not every replica names the entries; XRANGE got {error}");
            sleep(POLL_PAUSE).await;
        }
    }

    async fn send_commands(&mut self, client: &mut Connection, first: u64, last: u64) -> Result<()> {
        let key = self.key.clone();
        let other_key = self.other_key.clone();
        let groups = ask(client, &["XPENDING", &key, "early"]).await?;
        for command in [
            format!("XREADGROUP GROUP late c STREAMS {key} >"),
            format!("XREADGROUP GROUP early c STREAMS {key} 0"),
            format!("XCLAIM {key} early other 0 {LOST}"),
            format!("XAUTOCLAIM {key} early other 0 0"),
            format!("XDEL {key} 1 {LOST}"),
            format!("XACKDEL {key} early IDS 1 {LOST}"),
            format!("XTRIM {key} MINID {} DELREF", last + 1),
            format!("XREVRANGE {key} + -"),
        ]
        .into_iter()
        .chain(
            [format!("RENAME {key} {other_key}"), format!("COPY {key} {other_key} REPLACE")]
                .into_iter()
                .filter(|_| self.spec.shards > 1),
        ) {
            let reply = client.command(&command.split(' ').collect::<Vec<_>>()).await?;
            ensure!(is_refusal(&reply), "{command} got {reply:?}");
        }
        // The damaged stream's shard receives its steps from the other one.
        ask(client, &["MULTI"]).await?;
        ask(client, &["XADD", &other_key, "*", "f", "v"]).await?;
        ask(client, &["XDEL", &key, &LOST.to_string()]).await?;
        self.add(client).await?;
        let replies = ask(client, &["EXEC"]).await?;
        let is_right = matches!(replies.items(), [one, two, three] if !one.is_error() && is_refusal(two) && !three.is_error());
        ensure!(is_right, "a transaction got {replies:?}");
        for (command, expected) in [
            (format!("XPENDING {key} early"), groups),
            (format!("XLEN {key}"), Wire::Integer(self.entries.len() as i64)),
            (format!("XRANGE {key} - {}", first - 1), self.range(0, first - 1)),
            (format!("XRANGE {key} {} +", last + 1), self.range(last + 1, u64::MAX)),
            (format!("DEL {other_key} {key}:renamed"), Wire::Integer(1)),
        ] {
            let reply = client.command(&command.split(' ').collect::<Vec<_>>()).await?;
            ensure!(reply == expected, "{command} got {reply:?} instead of {expected:?}");
        }
        Ok(())
    }

    async fn add(&mut self, client: &mut Connection) -> Result<Wire> {
        let id = self.entries.len() as u64 + 1;
        let mut value = vec![0; VALUE_BYTES];
        self.random.fill_bytes(&mut value);
        let reply =
            client.command(&[b"XADD", self.key.as_bytes(), id.to_string().as_bytes(), b"f", &value]).await?;
        self.entries.insert(id, value);
        Ok(reply)
    }

    fn range(&self, first: u64, last: u64) -> Wire {
        let entry = |(id, value): (&u64, &Vec<u8>)| {
            let fields = Wire::Array(vec![Wire::Bulk(b"f".to_vec()), Wire::Bulk(value.clone())]);
            Wire::Array(vec![Wire::Bulk(format!("{id}-0").into_bytes()), fields])
        };
        Wire::Array(self.entries.range(first..=last).map(entry).collect())
    }

    /// Keeps exactly these nodes down, and connects to another one once it serves writes to both shards.
    async fn without(&self, down: BTreeSet<u64>) -> Result<Connection> {
        let node = (1..).find(|node| !down.contains(node)).context("no node is up")?;
        self.down.replace(down);
        let deadline = Instant::now() + TIMEOUT;
        loop {
            sleep(SETTLE_TIME).await;
            let probing = async {
                let mut client = connect(node).await?;
                for key in [&self.key, &self.other_key] {
                    ask(&mut client, &["DEL", &format!("{key}:missing")]).await?;
                }
                Ok(client)
            };
            match probing.await {
                Err(_) if Instant::now() < deadline => {}
                ended => return ended,
            }
        }
    }
}

async fn connect(node: u64) -> Result<Connection> {
    Ok(Connection::new(SimulatedSocket::connect(&host(node, RESP_PORT)).await?, REPLY_TIMEOUT))
}

fn is_refusal(reply: &Wire) -> bool {
    matches!(reply, Wire::Error(error) if error.contains(REFUSAL))
}
