//! Carries the commands of `rivermark_standby` over the import's connections.

use std::cell::RefCell;
use std::collections::BTreeSet;

use bytes::Bytes;
use redis::Cmd;
use rivermark_standby::{Reply, Site, Sites};

use super::Job;
use crate::fault::{Fault, Result};
use crate::model::plain;
use crate::server::Server;

impl Job<'_> {
    fn server_at(&self, site: Site) -> &Server {
        match site {
            Site::Source => self.source.cluster(),
            Site::Standby => &self.target,
        }
    }
}

impl Sites for Job<'_> {
    type Error = Fault;

    async fn send(&self, site: Site, command: Vec<Bytes>) -> Result<Reply> {
        plain(Box::pin(self.server_at(site).send(&packed(&command))).await?)
    }

    /// Uses a connection that has no other request in flight, because a node answers those of a connection in order.
    async fn send_apart(&self, site: Site, command: Vec<Bytes>) -> Result<Reply> {
        let connection = InFlight::new(&self.busy_connections);
        let reply = plain(Box::pin(self.server_at(site).send_apart(connection.1, packed(&command))).await?)?;
        if site == Site::Source {
            self.throttle(reply.bytes()?.len()).await;
        }
        Ok(reply)
    }
}

fn packed(words: &[Bytes]) -> Cmd {
    let mut command = Cmd::new();
    for word in words {
        command.arg(&word[..]);
    }
    command
}

/// Frees its connection even if the request is cancelled.
struct InFlight<'a>(&'a RefCell<BTreeSet<u16>>, u16);

impl<'a> InFlight<'a> {
    fn new(busy: &'a RefCell<BTreeSet<u16>>) -> Self {
        let mut indexes = busy.borrow_mut();
        let index = (0..u16::MAX).find(|index| !indexes.contains(index)).unwrap_or(0);
        indexes.insert(index);
        Self(busy, index)
    }
}

impl Drop for InFlight<'_> {
    fn drop(&mut self) {
        self.0.borrow_mut().remove(&self.1);
    }
}
