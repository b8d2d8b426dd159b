//! Loads one file again and again, with the requests of `rivermark add --idempotent-id`, while faults are injected.
//!
//! Runs stop at any batch, and the stream forgets their ids within seconds. No entry may be there twice, and a run that reaches the
//! end must leave all.

use anyhow::{Result, bail, ensure};
use rivermark_dial::http::send;
use rivermark_inspect::{CommandReply, CommandsRequest, LoadBatch, Text};
use rivermark_types::versions::LOADS;
use tokio::time::{sleep, timeout};

use super::{ATTEMPT_TIMEOUT, Restorer};
use crate::calls::{RETRY_PAUSE, run_until};
use crate::cluster::{HTTP_PORT, host};
use crate::network::SimulatedSocket;
use crate::ranges;
use crate::world::note;

const BATCHES: u64 = 3;
const BATCH_ENTRIES: u64 = 4;
const RUNS: usize = 4;
/// The user `default`, without a password.
const LOGIN: &str = "Basic ZGVmYXVsdDo=";

impl Restorer {
    /// # Errors
    /// An entry is missing or doubled.
    pub(super) async fn load_again_and_again(
        self,
        may_lose_writes: impl Fn() -> bool,
        is_over: impl Fn() -> bool,
    ) -> Result<()> {
        for number in 1.. {
            if run_until(&is_over, sleep(ranges::up_to_ms(2_000))).await.is_none() {
                break;
            }
            if may_lose_writes() || !self.has_version(LOADS).await {
                continue;
            }
            let stream = format!("loaded-{number}");
            let checked = run_until(&is_over, self.load_and_check(&stream)).await;
            if !may_lose_writes() {
                checked.transpose()?;
            }
            self.delete(&[&stream], "").await;
        }
        Ok(())
    }

    async fn load_and_check(self, stream: &str) -> Result<()> {
        note(format!("load {stream}"));
        self.create_group(stream).await;
        self.ask_any(&["XCFGSET", stream, "IDMP-DURATION", &ranges::draw(1..=5).to_string()]).await;
        for _ in 0..RUNS {
            let is_complete = self.load(stream, rand::random_range(1..=BATCHES + 1).min(BATCHES)).await;
            let entries = self.ask_any(&["XRANGE", stream, "-", "+"]).await;
            let items = entries.items().iter().filter_map(|entry| entry.items()[1].items()[1].text());
            let items = Vec::from_iter(items);
            let expected = if is_complete { BATCHES * BATCH_ENTRIES } else { items.len() as u64 };
            ensure!(
                items.iter().cloned().eq((0..expected).map(|item| item.to_string())),
                "{stream} has {items:?} after a load, of which complete is {is_complete}"
            );
            sleep(ranges::up_to_ms(2_000)).await;
        }
        Ok(())
    }

    /// Sends the first batches. Returns whether the stream has accepted the whole file.
    async fn load(self, stream: &str, batches: u64) -> bool {
        let run = rand::random();
        for accepted in (0..batches).map(|batch| batch * BATCH_ENTRIES) {
            let xadd = |item: u64| {
                let item = item.to_string();
                Vec::from(["XADD", stream, "IDMP", &item, "0", "*", "item", &item].map(Text::of))
            };
            let commands = (accepted..accepted + BATCH_ENTRIES).map(xadd).collect();
            let request =
                CommandsRequest { db: 0, commands, load: Some(LoadBatch { load: 1, run, accepted }) };
            let replies = loop {
                match timeout(ATTEMPT_TIMEOUT, self.post(&request)).await {
                    Ok(Ok(replies)) => break replies,
                    _ => sleep(RETRY_PAUSE).await,
                }
            };
            if !replies.iter().all(|reply| matches!(reply, CommandReply::Added(_))) {
                return false;
            }
            sleep(ranges::up_to_ms(700)).await;
        }
        batches == BATCHES
    }

    async fn post(self, request: &CommandsRequest) -> Result<Vec<CommandReply>> {
        let address = host(rand::random_range(1..=self.nodes), HTTP_PORT);
        let socket = SimulatedSocket::connect(&address).await?;
        let body = serde_json::to_vec(request)?.into();
        let (status, body) = send(Some(body), Some(LOGIN), socket, &address, "/v1/commands").await?;
        if !status.is_success() {
            bail!("{status}");
        }
        Ok(serde_json::from_slice(&body)?)
    }
}
