//! One connection's part in the meter of its user.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use futures_util::future::BoxFuture;
use rivermark_commands::limit::Limit;
use rivermark_protocol::commands::{CommandFlags, CommandGroup, CommandSpec, KeySpec};
use rivermark_protocol::{ReplyError, Request};

use super::accounts::Principal;
use super::meter::{Delay, Meter};

/// The connection and its subscriptions count until this is dropped.
#[derive(Debug)]
pub struct MeterShare {
    meter: Arc<Meter>,
    subscriptions: u64,
    /// These two are added to the meter once for each pipeline, so that threads do not contend for it with every command.
    commands: u64,
    written_bytes: u64,
    /// Of the request that was dispatched last.
    delay: Option<Delay>,
}

impl MeterShare {
    /// # Errors
    /// The user has as many connections as it may have.
    pub fn take(account: &Principal) -> Result<Self, ReplyError> {
        let meter = Arc::clone(account.meter());
        let others = meter.connections.fetch_add(1, Relaxed);
        let share = Self { meter, subscriptions: 0, commands: 0, written_bytes: 0, delay: None };
        match share.meter.limit(Limit::Connections) {
            Some(max) if others >= max => {
                Err(ReplyError::UserConnectionLimit(account.name().clone(), max.to_string().into()))
            }
            _ => Ok(share),
        }
    }

    pub fn is_of(&self, account: &Principal) -> bool {
        Arc::ptr_eq(&self.meter, account.meter())
    }

    /// Counts a request, and decides whether it is delayed.
    #[inline]
    pub fn count(&mut self, spec: &CommandSpec, request: &Request) {
        self.commands += 1;
        let is_script = spec.group == CommandGroup::Scripting && spec.keys != KeySpec::None;
        let publishes = spec.flags.contains(CommandFlags::PUBSUB.with(CommandFlags::FAST));
        if spec.is_write() || is_script || publishes {
            let bytes = request.bytes_held() as u64;
            self.written_bytes += bytes;
            if self.meter.is_limited() {
                self.delay = self.meter.schedule(bytes, is_script);
            }
        }
    }

    /// The limit that delays the last request, and the wait for its turn. `None` if it may begin.
    #[inline]
    pub fn delay(&mut self) -> Option<(Limit, BoxFuture<'static, ()>)> {
        let delay = self.delay?;
        let wait = self.meter.wait(delay);
        if wait.is_none() {
            self.delay = None;
        }
        Some((delay.limit, wait?))
    }

    pub fn is_delayed(&self) -> bool {
        self.delay.is_some()
    }

    /// # Errors
    /// The user may not have that many more subscriptions.
    pub fn admit_subscriptions(
        &self,
        account: &Principal,
        new: impl FnOnce() -> usize,
    ) -> Result<(), ReplyError> {
        let Some(max) = self.meter.limit(Limit::Subscriptions) else { return Ok(()) };
        let new = new() as u64;
        if new > 0 && self.meter.subscriptions.load(Relaxed) + new > max {
            return Err(ReplyError::UserSubscriptionLimit(account.name().clone(), max.to_string().into()));
        }
        Ok(())
    }

    /// Brings the meter up to date.
    pub fn publish(&mut self, subscriptions: usize) {
        self.meter.commands.fetch_add(std::mem::take(&mut self.commands), Relaxed);
        self.meter.written_bytes.fetch_add(std::mem::take(&mut self.written_bytes), Relaxed);
        let subscriptions = subscriptions as u64;
        if subscriptions != self.subscriptions {
            self.meter.subscriptions.fetch_add(subscriptions, Relaxed);
            self.meter
                .subscriptions
                .fetch_sub(std::mem::replace(&mut self.subscriptions, subscriptions), Relaxed);
        }
    }
}

impl Drop for MeterShare {
    fn drop(&mut self) {
        self.publish(0);
        self.meter.connections.fetch_sub(1, Relaxed);
    }
}
