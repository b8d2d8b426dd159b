//! Memory and disks that fill up while faults are injected and other clients work, and the promise that every limit lifts again.

mod disk;
mod memory;

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use rand::Rng;
use rand::seq::IteratorRandom;
use rivermark_tests::Reply;
use rivermark_workload::{Connection, Nodes};
use tokio::time::{Instant, sleep, timeout};

pub use self::disk::fill_and_delete_values;
pub use self::memory::{ENFORCED_WITHIN, check_writes_across_shards};
use crate::calls::{RETRY_PAUSE, run_until, send_once};
use crate::clients::{SimulatedNodes, connect};
use crate::cluster::memory::MemoryLoad;
use crate::cluster::{Machine, latest_topology};
use crate::features::Feature;
use crate::final_checks::ask;
use crate::ranges;
use crate::trials::hash_tags;
use crate::world::note;

const KIB: u64 = 1024;
const MIB: u64 = KIB * KIB;
/// Every limit must lift within this time, once the faults have ended and data is deleted.
const LIFTED_WITHIN: Duration = Duration::from_secs(60);
const ADD_PAUSE: Duration = Duration::from_millis(40);
/// During the faults, a producer gives up filling after this time.
const FILL_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a limit is kept during the faults. Scenarios must still get their writes through.
const HOLD_MS_MAX: u64 = 2_500;
/// How long the repaired cluster stays full before the data is deleted.
const LAST_HOLD_MS: RangeInclusive<u64> = 1_000..=20_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Limit {
    Disk,
    Memory,
}

impl Limit {
    pub const ALL: [Self; 2] = [Self::Disk, Self::Memory];

    pub fn feature(self) -> Feature {
        match self {
            Self::Disk => Feature::TightDisk,
            Self::Memory => Feature::TightMemory,
        }
    }

    /// Returns the key that is filled: a stream for the disk, and a list for the memory.
    fn key(self) -> &'static str {
        match self {
            Self::Disk => "filler-stream",
            Self::Memory => "filler-list",
        }
    }

    /// Draws a limit that leaves room for the data of the other clients.
    fn draw_bytes(self, machines: &[Arc<Machine>]) -> u64 {
        match self {
            Self::Disk => disk::LIMIT_BYTES,
            Self::Memory => {
                let stored = machines.iter().map(|machine| machine.usage().stored_bytes).max();
                stored.unwrap_or(0) + ranges::draw(32 * KIB..=256 * KIB)
            }
        }
    }

    fn set(self, machine: &Machine, bytes: u64) {
        let mut limits = machine.limits.lock();
        match self {
            Self::Disk => limits.maxdisk = bytes,
            Self::Memory => limits.maxmemory = bytes,
        }
    }

    /// Removes the limit from all nodes.
    pub fn remove(self, machines: &[Arc<Machine>]) {
        for machine in machines {
            self.set(machine, 0);
            if self == Self::Memory {
                machine.memory.set(MemoryLoad::default());
            }
        }
    }

    /// Adds to the key until that is refused. Returns how many bytes were added, and the error.
    ///
    /// # Errors
    /// The connection fails, or more than `bytes_max` are accepted.
    async fn fill(self, connection: &mut Connection, bytes_max: u64) -> Result<(u64, String)> {
        let key = self.key().as_bytes();
        let mut value = vec![0; if self == Self::Disk { 32 * KIB } else { 8 * KIB } as usize];
        let mut added = 0;
        loop {
            // Random bytes do not compress.
            rand::rng().fill_bytes(&mut value);
            let reply = match self {
                Self::Disk => connection.command(&[b"XADD", key, b"*", b"f", &value]).await?,
                Self::Memory => connection.command(&[b"RPUSH", key, &value]).await?,
            };
            if let Reply::Error(error) = reply {
                return Ok((added, error));
            }
            added += value.len() as u64;
            ensure!(added <= bytes_max, "more was accepted than the limit allows");
            sleep(ADD_PAUSE).await;
        }
    }

    /// Adds to the key until every attempt has been refused for a while. The first refusals end once a snapshot has freed the log.
    async fn fill_for_good(self, connection: &mut Connection, mut bytes_max: u64) -> Result<()> {
        let expected = if self == Self::Disk { disk::REFUSAL } else { memory::REFUSAL };
        let mut accepted_at = Instant::now();
        while accepted_at.elapsed() < disk::SNAPSHOT_WITHIN {
            let (added, refusal) = self.fill(connection, bytes_max).await?;
            ensure!(refusal.starts_with(expected), "a producer got {refusal}");
            if added > 0 {
                bytes_max -= added;
                accepted_at = Instant::now();
            }
            sleep(RETRY_PAUSE * 2).await;
        }
        Ok(())
    }

    /// Lets random nodes reach the limit again and again, until `is_over`. Some of the data that fills them is left behind.
    pub async fn reach_repeatedly(self, machines: &[Arc<Machine>], is_over: impl Fn() -> bool) {
        let pause_ms_max = ranges::draw(1_000..=6_000);
        let reaching = async {
            loop {
                sleep(ranges::up_to_ms(pause_ms_max)).await;
                self.reach(machines).await;
                self.remove(machines);
                note(format!("the limit on {self:?} is removed"));
            }
        };
        run_until(is_over, reaching).await;
        self.remove(machines);
    }

    async fn reach(self, machines: &[Arc<Machine>]) {
        let nodes = machines.len() as u64;
        let chosen = machines.iter().sample(&mut rand::rng(), rand::random_range(1..=machines.len()));
        let ids: Vec<u64> = chosen.iter().map(|machine| machine.id).collect();
        let roomy = self.draw_bytes(machines);
        if self == Self::Memory && rand::random() {
            // The reserve of a simulated machine is about 200 MiB.
            let load = MemoryLoad::leaving(rand::random_range(0..300 * MIB), ranges::draw(0..=256 * MIB));
            note(format!("nodes {ids:?} have {load:?}"));
            for machine in chosen {
                machine.memory.set(load);
            }
            return sleep(ranges::up_to_ms(HOLD_MS_MAX)).await;
        }
        let bytes = if rand::random() { roomy } else { ranges::draw(1..=roomy) };
        note(format!("nodes {ids:?} have a limit of {bytes} bytes on {self:?}"));
        for machine in chosen {
            self.set(machine, bytes);
        }
        if let Some(mut connection) = SimulatedNodes(nodes).connect_any(rand::random_range(0..nodes)).await {
            // A fault may interrupt this, and the key's shard may have no replica on the chosen nodes.
            let _ = timeout(FILL_TIMEOUT, self.fill(&mut connection, bytes / 2)).await;
        }
        sleep(ranges::up_to_ms(HOLD_MS_MAX)).await;
        if rand::random_ratio(2, 3) {
            let _ = timeout(RETRY_PAUSE * 5, send_once(rand::random_range(1..=nodes), &["DEL", self.key()]))
                .await;
            sleep(ranges::up_to_ms(1_000)).await;
        }
    }

    /// Fills the repaired cluster beyond the limit, and deletes that data and what the faults have left of it. The limit stays.
    ///
    /// # Errors
    /// The limit does not hold, or it refuses a consumer or the deletion.
    pub async fn fill_and_delete(self, machines: &[Arc<Machine>], when_full: impl Fn()) -> Result<()> {
        let mut client = connect(1).await?;
        let key = self.key();
        let mut first_entry = None;
        if self == Self::Disk {
            ask(&mut client, &["XGROUP", "CREATE", key, "group", "$", "MKSTREAM"]).await?;
            first_entry = Some(ask(&mut client, &["XADD", key, "*", "f", "first"]).await?);
        }
        let bytes = self.draw_bytes(machines);
        // Purging its log can give a node some room back much later. So the nodes are filled up to a higher limit.
        let higher = bytes / 4 * 5;
        for machine in machines {
            self.set(machine, higher);
        }
        self.fill_for_good(&mut client, higher).await?;
        for machine in machines {
            self.set(machine, bytes);
        }
        note(format!("all nodes have reached a limit of {bytes} bytes on {self:?}"));
        when_full();
        sleep(ranges::draw_ms(LAST_HOLD_MS)).await;
        match first_entry {
            Some(id) => disk::consume_and_trim(&mut client, key, id).await?,
            None => _ = ask(&mut client, &["DEL", key]).await?,
        }
        note(format!("{key} is emptied"));
        Ok(())
    }
}

/// Waits until every node accepts a write for every shard.
///
/// # Errors
/// That takes longer than the promise allows.
pub async fn wait_until_lifted(machines: &[Arc<Machine>]) -> Result<()> {
    let deadline = Instant::now() + LIFTED_WITHIN;
    while let Err(error) = write_everywhere(machines).await {
        if Instant::now() >= deadline {
            bail!("a limit has not lifted within {LIFTED_WITHIN:?}: {error:#}");
        }
        sleep(RETRY_PAUSE * 5).await;
    }
    Ok(())
}

async fn write_everywhere(machines: &[Arc<Machine>]) -> Result<()> {
    let tags = hash_tags(&latest_topology(machines));
    for machine in machines {
        let mut connection = connect(machine.id).await?;
        for tag in &tags {
            ask(&mut connection, &["SET", &format!("{tag}lifted"), "1"]).await?;
        }
    }
    Ok(())
}
