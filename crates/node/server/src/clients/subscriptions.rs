//! The channels and patterns that one connection has subscribed to.

use std::collections::BTreeSet;

use bytes::Bytes;
use rivermark_protocol::commands::parsed::Topic;
use rivermark_protocol::{Frame, ReplyError};
use rivermark_types::glob::glob_matches;
use rivermark_types::limits::SUBSCRIPTIONS_MAX;

#[derive(Clone, Debug, Default)]
pub struct Subscriptions {
    channels: BTreeSet<Bytes>,
    patterns: BTreeSet<Bytes>,
}

impl Subscriptions {
    pub fn is_empty(&self) -> bool {
        self.count() == 0
    }

    pub fn of(&self, topic: Topic) -> &BTreeSet<Bytes> {
        match topic {
            Topic::Channel => &self.channels,
            Topic::Pattern => &self.patterns,
        }
    }

    /// Returns a confirmation for each name.
    ///
    /// # Errors
    /// There would be too many subscriptions. None is added.
    pub fn add(&mut self, topic: Topic, names: &[Bytes]) -> Result<Vec<Frame>, ReplyError> {
        let new: BTreeSet<&Bytes> = names.iter().filter(|name| !self.of(topic).contains(*name)).collect();
        if self.count() + new.len() > SUBSCRIPTIONS_MAX {
            return Err(ReplyError::TooManySubscriptions);
        }
        let kind = if topic == Topic::Channel { "subscribe" } else { "psubscribe" };
        let add = |name: &Bytes| {
            // A copy, because the name would keep the whole input buffer alive.
            self.of_mut(topic).insert(Bytes::copy_from_slice(name));
            self.confirmation(kind, Frame::Bulk(name.clone()))
        };
        Ok(names.iter().map(add).collect())
    }

    /// Removes these names, or all of the topic if there are none. Returns at least one confirmation.
    pub fn remove(&mut self, topic: Topic, mut names: Vec<Bytes>) -> Vec<Frame> {
        let kind = if topic == Topic::Channel { "unsubscribe" } else { "punsubscribe" };
        if names.is_empty() {
            names.extend(self.of(topic).iter().cloned());
        }
        if names.is_empty() {
            return vec![self.confirmation(kind, Frame::Null)];
        }
        let remove = |name: Bytes| {
            self.of_mut(topic).remove(&name);
            self.confirmation(kind, Frame::Bulk(name))
        };
        names.into_iter().map(remove).collect()
    }

    /// One message for each subscription that matches the channel.
    pub fn messages(&self, channel: &'static str, payload: &str) -> Vec<Frame> {
        let direct = self.channels.contains(channel.as_bytes()).then(|| vec![Frame::literal("message")]);
        let patterns = self.patterns.iter().filter(|pattern| glob_matches(pattern, channel.as_bytes()));
        let matched = patterns.map(|pattern| vec![Frame::literal("pmessage"), Frame::Bulk(pattern.clone())]);
        let message = |head: Vec<Frame>| {
            Frame::Push([head, vec![Frame::literal(channel), Frame::text(payload)]].concat())
        };
        direct.into_iter().chain(matched).map(message).collect()
    }

    fn count(&self) -> usize {
        self.channels.len() + self.patterns.len()
    }

    fn of_mut(&mut self, topic: Topic) -> &mut BTreeSet<Bytes> {
        match topic {
            Topic::Channel => &mut self.channels,
            Topic::Pattern => &mut self.patterns,
        }
    }

    fn confirmation(&self, kind: &'static str, name: Frame) -> Frame {
        Frame::Push(vec![Frame::literal(kind), name, Frame::Integer(self.count() as i64)])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_beyond_the_limit_adds_nothing() {
        let names: Vec<Bytes> = (0..SUBSCRIPTIONS_MAX).map(|number| format!("+{number}").into()).collect();
        let mut subscriptions = Subscriptions::default();
        subscriptions.add(Topic::Channel, &names[1..]).expect("there is room");
        let refused = subscriptions.add(Topic::Pattern, &names[..2]).expect_err("one too many");
        assert!(refused.to_string().contains(&SUBSCRIPTIONS_MAX.to_string()));
        assert!(subscriptions.of(Topic::Pattern).is_empty());
        assert!(subscriptions.add(Topic::Channel, &names).is_ok(), "a repeated name takes no room");
    }
}
