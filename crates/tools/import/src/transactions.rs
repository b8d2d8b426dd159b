//! Combines the small writes of many streams into one transaction for each shard of the target.
//!
//! A transaction costs the target a log entry and a sync, however small it is. While one is in flight, the next one
//! accumulates.

use std::cell::{Cell, RefCell};
use std::collections::{HashMap, VecDeque};
use std::rc::Rc;

use redis::{Arg, Cmd};
use rivermark_types::Slot;
use rivermark_types::limits::{BATCH_BYTES_TARGET, LIGHT_TRANSACTION_COMMANDS_MAX};
use tokio::sync::{Mutex, oneshot};

use crate::fault::{Fault, Result, first_error};
use crate::model::Key;
use crate::server::Server;

/// With this overhead per command, the byte limit also bounds the number of commands.
const COMMAND_OVERHEAD: usize = TRANSACTION_BYTES / LIGHT_TRANSACTION_COMMANDS_MAX;
const TRANSACTION_BYTES: usize = BATCH_BYTES_TARGET / 2;
/// A larger write gains nothing from batching.
const SMALL_WRITE_BYTES: usize = TRANSACTION_BYTES / 16;

pub(crate) struct Transactions {
    /// The first slot of each range of the target. A range belongs to one shard.
    range_starts: RefCell<Vec<u16>>,
    /// By database, range, and whether the writes begin with XIMPORT WRITE, which marks a whole transaction.
    queues: RefCell<HashMap<(u32, usize, bool), Rc<Queue>>>,
    /// Cleared when the target refuses a combined transaction, as a Redis Cluster does.
    combines: Cell<bool>,
}

#[derive(Default)]
struct Queue {
    writes: RefCell<VecDeque<Write>>,
    /// Held by the task that sends a transaction.
    sending: Mutex<()>,
}

struct Write {
    key: Key,
    commands: Vec<Cmd>,
    bytes: usize,
    /// Gets the commands back if they were not applied, and should be sent alone.
    outcome: oneshot::Sender<Result<Option<Vec<Cmd>>>>,
}

impl Transactions {
    pub fn new(range_starts: Vec<u16>) -> Self {
        Self {
            range_starts: RefCell::new(range_starts),
            queues: RefCell::default(),
            combines: Cell::new(true),
        }
    }

    /// For a long run, in which the target may be resharded.
    pub async fn refresh(&self, target: &Server) -> Result<()> {
        self.range_starts.replace(target.slot_ranges().await?.iter().map(|range| range.first).collect());
        self.combines.set(true);
        Ok(())
    }

    /// Applies all commands or none.
    pub async fn apply(&self, target: &Server, key: &Key, commands: Vec<Cmd>, is_marked: bool) -> Result<()> {
        let bytes = commands.iter().map(command_bytes).sum();
        if bytes > SMALL_WRITE_BYTES || !self.combines.get() {
            return target.apply(key, commands).await;
        }
        let slot = Slot::of(&key.name.0).get();
        let range = self.range_starts.borrow().partition_point(|first| *first <= slot);
        let queue = Rc::clone(self.queues.borrow_mut().entry((key.database, range, is_marked)).or_default());
        let (sender, mut receiver) = oneshot::channel();
        queue.writes.borrow_mut().push_back(Write { key: key.clone(), commands, bytes, outcome: sender });
        let outcome = loop {
            tokio::select! {
                biased;
                outcome = &mut receiver => break outcome,
                _guard = queue.sending.lock() => self.commit(target, range, queue.take()).await,
            }
        };
        // The task that held the lock is only cancelled by an outage.
        match outcome
            .map_err(|_| Fault::Unavailable("a write to the target was interrupted".to_owned()))??
        {
            Some(commands) => target.apply(key, commands).await,
            None => Ok(()),
        }
    }

    async fn commit(&self, target: &Server, range: usize, writes: Vec<Write>) {
        let Some(first) = writes.first() else { return };
        let commands = writes.iter().flat_map(|write| write.commands.iter().cloned()).collect();
        let result = target.apply_together(first.key.database, range, commands).await;
        let mut next = 0;
        for Write { key, commands, outcome, .. } in writes {
            let own = next..next + commands.len();
            next = own.end;
            let _ = outcome.send(match &result {
                Ok(Some(replies)) => match replies.get(own).map(first_error) {
                    Some(None) => Ok(None),
                    Some(Some(error)) => Err(target.fault(&key, &target.seed(), error)),
                    None => Err(Fault::Malformed("a reply to each command of a transaction")),
                },
                Ok(None) => {
                    self.combines.set(false);
                    Ok(Some(commands))
                }
                Err(fault) => Err(fault.clone()),
            });
        }
    }
}

impl Queue {
    /// The writes of the next transaction, without those that were cancelled.
    fn take(&self) -> Vec<Write> {
        let mut writes = self.writes.borrow_mut();
        writes.retain(|write| !write.outcome.is_closed());
        let count = count_within(writes.iter().map(|write| write.bytes), TRANSACTION_BYTES);
        writes.drain(..count).collect()
    }
}

pub(crate) fn command_bytes(command: &Cmd) -> usize {
    let bytes = |argument: Arg<&[u8]>| if let Arg::Simple(bytes) = argument { bytes.len() } else { 0 };
    COMMAND_OVERHEAD + command.args_iter().map(bytes).sum::<usize>()
}

/// How many of the first sizes add up to at most `bytes_max`.
pub(crate) fn count_within(sizes: impl Iterator<Item = usize>, bytes_max: usize) -> usize {
    let mut bytes = 0;
    let mut count = 0;
    for size in sizes {
        bytes += size;
        if bytes > bytes_max {
            break;
        }
        count += 1;
    }
    count
}
