//! The side that streams are read from.

pub(crate) mod changes;
mod cluster;
mod dump;
mod live;
mod loss_detector;
mod replica;

use std::fmt;

use rivermark_types::EntryId;

pub(crate) use self::dump::{Dump, FilePages, is_file};
pub(crate) use self::live::Live;
use crate::fault::Result;
use crate::model::{Entry, Group, GroupDetails, Key, Name, Stream};
use crate::paging::{Order, Page, PageRequest, Span};
use crate::read;
use crate::server::Server;
pub(crate) use crate::source::loss_detector::Epoch;

pub(crate) enum Source {
    Live(Box<Live>),
    Dump(Box<Dump>),
}

impl Source {
    pub fn live(&self) -> Option<&Live> {
        match self {
            Self::Live(live) => Some(live),
            Self::Dump(_) => None,
        }
    }

    /// Returns the running source. Only for a source that cannot be a file: that of a standby, or one that has shown policies.
    pub fn cluster(&self) -> &Server {
        &self.live().expect("the source is a cluster").server
    }

    /// The epoch as of the last verification.
    pub fn epoch(&self) -> Epoch {
        self.live().map(Live::epoch).unwrap_or_default()
    }

    /// An epoch that covers everything read so far.
    pub async fn verified_epoch(&self) -> Result<Epoch> {
        if let Some(live) = self.live() {
            live.verify().await?;
        }
        Ok(self.epoch())
    }

    /// The event that started the current generation.
    pub fn last_event(&self) -> String {
        self.live().map(Live::last_event).unwrap_or_default()
    }

    /// Reads the length of a stream. It is 0 if the key is missing or holds another type.
    pub async fn length(&self, key: &Key) -> Result<u64> {
        match self {
            Self::Live(live) => read::length(&live.server, key).await,
            Self::Dump(dump) => Ok(dump.stream(key).map_or(0, |stream| stream.summary.length)),
        }
    }

    /// Reads the state of a stream. `None` if the key is missing or holds another type.
    pub async fn stream(&self, key: &Key) -> Result<Option<Stream>> {
        match self {
            Self::Live(live) => {
                let Some(mut stream) = read::stream(&live.server, key).await? else { return Ok(None) };
                stream.summary.policies =
                    Box::pin(read::policies(&live.server, key, &stream.summary)).await?;
                Ok(Some(stream))
            }
            Self::Dump(dump) => Ok(dump.stream(key)),
        }
    }

    pub async fn page(&self, key: &Key, request: &PageRequest) -> Result<Page> {
        match self {
            Self::Live(live) => live.pager.page(&live.server, key, request).await,
            Self::Dump(dump) => dump.page(key, request),
        }
    }

    /// The entry at one end of a span.
    pub async fn end_entry(&self, key: &Key, span: Span, order: Order) -> Result<Option<Entry>> {
        Ok(self.page(key, &PageRequest { span, order, count: 1, bytes: usize::MAX }).await?.entries.pop())
    }

    pub async fn entry(&self, key: &Key, id: EntryId) -> Result<Option<Entry>> {
        self.end_entry(key, id..=id, Order::OldestFirst).await
    }

    pub async fn group_details(&self, key: &Key, name: &Name, group: &Group) -> Result<GroupDetails> {
        match self {
            Self::Live(live) => read::group_details(&live.server, key, name, group).await,
            Self::Dump(dump) => Ok(dump.group_details(key, name)),
        }
    }
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Live(live) => live.server.address().fmt(f),
            Self::Dump(dump) => dump.path.display().fmt(f),
        }
    }
}
