//! Reads entries in pages that are bounded in bytes.
//!
//! XRANGE limits only the number of entries, and the next ones may be ten thousand times as large as the last. So the server has to
//! count the bytes: Rivermark by MAXSIZE, Redis in a script. If it refuses both, the mean size of the stream's entries is used.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::time::Instant;

use redis::{Value, cmd};
use rivermark_types::EntryId;

use crate::fault::{Fault, Result, if_supported};
use crate::model::{Entry, Key, count, list, tuple};
use crate::read;
use crate::server::Server;

/// Up to this many entries are requested without a byte limit.
pub(crate) const FEW_ENTRIES: usize = 16;
/// MEMORY USAGE scans the whole stream, so it gets at most 1/N of the server's time.
const MEASURING_SHARE: u32 = 100;

/// Takes the command, the two ids, and the limits in entries and bytes. Returns 1 if the range ends with the page, and the page.
const SCRIPT: &str = "\
local page, bytes, from = {}, 0, ARGV[2]
local count_max, bytes_max = tonumber(ARGV[4]), tonumber(ARGV[5])
while true do
  local chunk = redis.call(ARGV[1], KEYS[1], from, ARGV[3], 'COUNT', 10)
  for i = 1, #chunk do
    if #page == 0 or chunk[i][1] ~= from then
      page[#page + 1] = chunk[i]
      for _, text in ipairs(chunk[i][2]) do bytes = bytes + #text + 8 end
      if #page >= count_max or bytes >= bytes_max then return {0, page} end
    end
  end
  if #chunk < 10 then return {1, page} end
  from = chunk[10][1]
end";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Order {
    OldestFirst,
    NewestFirst,
}

pub(crate) type Span = std::ops::RangeInclusive<EntryId>;

/// A page ends with the entry that reaches either limit.
#[derive(Clone, Debug)]
pub(crate) struct PageRequest {
    pub span: Span,
    pub order: Order,
    pub count: usize,
    /// `usize::MAX` if the count is known to be a sufficient limit.
    pub bytes: usize,
}

impl PageRequest {
    fn command_and_ids(&self) -> (&'static str, [String; 2]) {
        let start = self.span.start().to_string();
        let end = self.span.end().to_string();
        match self.order {
            Order::OldestFirst => ("XRANGE", [start, end]),
            Order::NewestFirst => ("XREVRANGE", [end, start]),
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct Page {
    pub entries: Vec<Entry>,
    /// Whether the span is known to have no further entries.
    pub is_last: bool,
}

/// The ways to bound a page, in the order in which they are tried.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Method {
    MaxSize,
    ReadOnlyScript,
    /// Before Redis 7.
    Script,
    MeanSize,
}

pub(crate) struct Pager {
    method: Cell<Method>,
    /// The mean size of each stream's entries, and when it may be measured again.
    means: RefCell<HashMap<Key, (usize, Instant)>>,
}

impl Pager {
    pub fn new(server: &Server) -> Self {
        let method = if server.is_rivermark() { Method::MaxSize } else { Method::ReadOnlyScript };
        Self { method: Cell::new(method), means: RefCell::default() }
    }

    pub async fn page(&self, server: &Server, key: &Key, request: &PageRequest) -> Result<Page> {
        if request.count <= FEW_ENTRIES || request.bytes == usize::MAX {
            return by_count(server, key, request, request.count).await;
        }
        loop {
            let (page, next) = match (self.method.get(), request.order) {
                (Method::MaxSize, Order::OldestFirst) => {
                    (by_max_size(server, key, request).await, Method::MeanSize)
                }
                (Method::ReadOnlyScript, _) => {
                    (by_script(server, key, request, "EVAL_RO").await, Method::Script)
                }
                (Method::Script, _) => (by_script(server, key, request, "EVAL").await, Method::MeanSize),
                _ => return Box::pin(self.by_mean_size(server, key, request)).await,
            };
            match if_supported(page)? {
                Some(page) => return Ok(page),
                None => self.method.update(|method| method.max(next)),
            }
        }
    }

    async fn by_mean_size(&self, server: &Server, key: &Key, request: &PageRequest) -> Result<Page> {
        let known = self.means.borrow().get(key).copied().filter(|(_, until)| Instant::now() < *until);
        let mean = match known {
            Some((mean, _)) => mean,
            None => {
                let start = Instant::now();
                let bytes = read::memory_usage(server, key).await?.unwrap_or(0);
                let mean = (bytes / read::length(server, key).await?.max(1)) as usize;
                self.means
                    .borrow_mut()
                    .insert(key.clone(), (mean, start + start.elapsed() * MEASURING_SHARE));
                mean
            }
        };
        match by_count(server, key, request, (request.bytes / mean.max(1)).clamp(1, request.count)).await {
            // Rivermark refuses a range that is too large.
            Err(Fault::StreamRefused(_)) => by_count(server, key, request, 1).await,
            other => other,
        }
    }
}

async fn by_count(server: &Server, key: &Key, request: &PageRequest, count: usize) -> Result<Page> {
    let (command, ids) = request.command_and_ids();
    let entries =
        entries(server.query(key, key.command(command).arg(&ids).arg("COUNT").arg(count).take()).await?)?;
    Ok(Page { is_last: entries.len() < count, entries })
}

async fn by_script(server: &Server, key: &Key, request: &PageRequest, eval: &str) -> Result<Page> {
    let (range, ids) = request.command_and_ids();
    let mut command = cmd(eval);
    command.arg(SCRIPT).arg(1).arg(&key.name.0).arg(range).arg(&ids).arg(request.count).arg(request.bytes);
    let [is_last, page] = tuple(server.query(key, command).await?)?;
    Ok(Page { entries: entries(page)?, is_last: count(is_last)? == 1 })
}

async fn by_max_size(server: &Server, key: &Key, request: &PageRequest) -> Result<Page> {
    let after = request.span.start().predecessor().unwrap_or(EntryId::MIN);
    let mut command = cmd("XREAD");
    command.arg("COUNT").arg(request.count).arg("MAXSIZE").arg(request.bytes);
    command.arg("STREAMS").arg(&key.name.0).arg(after.to_string());
    let mut entries = match server.query(key, command).await? {
        Value::Nil => Vec::new(),
        streams => {
            let [stream] = tuple(streams)?;
            let [_, page] = tuple(stream)?;
            entries(page)?
        }
    };
    let is_last = entries.last().is_none_or(|entry| entry.id >= *request.span.end());
    entries.retain(|entry| request.span.contains(&entry.id));
    Ok(Page { entries, is_last })
}

fn entries(reply: Value) -> Result<Vec<Entry>> {
    list(reply)?.into_iter().map(Entry::parse).collect()
}
