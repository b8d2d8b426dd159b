//! The channels and patterns that one connection has subscribed to.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use rivermark_protocol::commands::parsed::Topic;
use rivermark_protocol::{Frame, ReplyError};
use rivermark_types::glob::glob_matches;
use rivermark_types::limits::SUBSCRIPTIONS_MAX;
use rivermark_wire::peer::Publication;

use super::mailbox::{self, Mailbox};
use super::subscribers::{Receives, Subscribers};
use crate::clients::Client;

/// The subscriptions end when this is dropped.
#[derive(Debug)]
pub struct Subscriptions {
    subscribers: Arc<Subscribers>,
    client: Arc<Client>,
    names: [BTreeSet<Bytes>; Topic::ALL.len()],
    mailbox: Arc<Mailbox>,
}

impl Subscriptions {
    pub fn new(subscribers: &Arc<Subscribers>, client: &Arc<Client>) -> Self {
        let subscribers = Arc::clone(subscribers);
        let client = Arc::clone(client);
        let mailbox = Arc::new(Mailbox::new(Arc::clone(&client)));
        Self { subscribers, client, names: Default::default(), mailbox }
    }

    pub fn is_empty(&self) -> bool {
        self.names.iter().all(BTreeSet::is_empty)
    }

    pub fn len(&self) -> usize {
        self.names.iter().map(BTreeSet::len).sum()
    }

    /// How many subscriptions these names would add.
    pub fn count_new(&self, topic: Topic, names: &[Bytes]) -> usize {
        names.iter().filter(|name| !self.names[topic as usize].contains(*name)).collect::<BTreeSet<_>>().len()
    }

    /// Whether any of them gets published messages, besides Sentinel's events.
    pub fn receives(&self) -> bool {
        self.subscribers.is_open(self.client.id)
    }

    /// Returns a confirmation for each name.
    ///
    /// # Errors
    /// There would be too many subscriptions. None is added.
    pub fn add(
        &mut self,
        topic: Topic,
        names: &[Bytes],
        receives: impl Fn(&[u8]) -> Receives,
    ) -> Result<Vec<Frame>, ReplyError> {
        if self.len() + self.count_new(topic, names) > SUBSCRIPTIONS_MAX {
            return Err(ReplyError::TooManySubscriptions);
        }
        let add = |name: &Bytes| {
            // A copy, because the name would keep the whole input buffer alive.
            let name = Bytes::copy_from_slice(name);
            self.subscribers.add(topic, name.clone(), receives(&name), &self.mailbox);
            self.names[topic as usize].insert(name.clone());
            self.confirm(topic, ["subscribe", "psubscribe", "ssubscribe"], Frame::Bulk(name))
        };
        Ok(names.iter().map(add).collect())
    }

    /// Removes these names, or all of the topic if there are none. Returns the messages that have been waiting, which must not
    /// come after the confirmations, and then at least one confirmation.
    pub fn remove(&mut self, topic: Topic, mut names: Vec<Bytes>) -> [Vec<Frame>; 2] {
        const KINDS: [&str; 3] = ["unsubscribe", "punsubscribe", "sunsubscribe"];
        if names.is_empty() {
            names.extend(self.names[topic as usize].iter().cloned());
        }
        for name in &names {
            self.subscribers.remove(topic, name, self.client.id);
        }
        let mut frames = Vec::from_iter(names.is_empty().then(|| self.confirm(topic, KINDS, Frame::Null)));
        for name in names {
            self.names[topic as usize].remove(&name);
            frames.push(self.confirm(topic, KINDS, Frame::Bulk(name)));
        }
        [self.take_messages(usize::MAX), frames]
    }

    /// Removes the shard channels that have moved to another node, as if the client had asked for that.
    pub fn remove_moved(&mut self) -> Vec<Frame> {
        let moved: Vec<_> = self
            .mailbox
            .take_moved()
            .intersection(&self.names[Topic::ShardChannel as usize])
            .cloned()
            .collect();
        if moved.is_empty() { Vec::new() } else { self.remove(Topic::ShardChannel, moved).concat() }
    }

    /// Resolves when there are messages to take, or channels have moved.
    pub async fn ready(&self) {
        self.mailbox.ready().await;
    }

    /// Takes the oldest published messages, until they have this many bytes.
    pub fn take_messages(&self, bytes_max: usize) -> Vec<Frame> {
        self.mailbox.take(bytes_max)
    }

    /// One message for each subscription that matches an event of Sentinel.
    pub fn messages_of_event(&self, channel: &'static str, payload: String) -> Vec<Frame> {
        let event = Publication { is_for_shard: false, channel: channel.into(), payload: payload.into() };
        let direct = self.names[Topic::Channel as usize].contains(&event.channel).then_some(None);
        let patterns =
            self.names[Topic::Pattern as usize].iter().filter(|it| glob_matches(it, &event.channel));
        direct.into_iter().chain(patterns.cloned().map(Some)).map(|it| mailbox::frame(it, &event)).collect()
    }

    /// As in Redis, shard channels are counted apart from the others.
    fn confirm(&self, topic: Topic, kinds: [&'static str; 3], name: Frame) -> Frame {
        let counts @ [channels, patterns, of_shards] = self.names.each_ref().map(BTreeSet::len);
        self.client.update_info(|info| info.subscriptions = counts);
        let count = if topic == Topic::ShardChannel { of_shards } else { channels + patterns };
        Frame::Push(vec![Frame::literal(kinds[topic as usize]), name, Frame::Integer(count as i64)])
    }
}

impl Drop for Subscriptions {
    fn drop(&mut self) {
        for (topic, names) in Topic::ALL.into_iter().zip(&self.names) {
            for name in names {
                self.subscribers.remove(topic, name, self.client.id);
            }
        }
        self.subscribers.forget(self.client.id);
        self.client.io_stats.set_messages(0, 0);
        self.client.update_info(|info| info.subscriptions = Default::default());
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use rivermark_cluster::{User, Users};
    use rivermark_config::OutputLimit;
    use rivermark_router::Transport;
    use tokio::time::Instant;

    use super::*;
    use crate::clients::Clients;
    use crate::clients::access::Principals;

    fn connect(clients: &Arc<Clients>, subscribers: &Arc<Subscribers>) -> Subscriptions {
        let accounts = Principals::compile(&Users::default(), &User::initial_default(), None);
        let peer = SocketAddr::from(([127, 0, 0, 1], 1));
        let account = Arc::clone(accounts.default_user());
        Subscriptions::new(
            subscribers,
            &clients.enter(9, Transport::Plain, peer, peer, account, 0).expect("there is room"),
        )
    }

    fn message(bytes: usize) -> Publication {
        Publication { is_for_shard: false, channel: "news".into(), payload: vec![0; bytes].into() }
    }

    #[test]
    fn a_request_beyond_the_limit_adds_nothing() {
        let names: Vec<Bytes> = (0..SUBSCRIPTIONS_MAX).map(|number| format!("{number}").into()).collect();
        let subscribers = Arc::default();
        let mut subscriptions = connect(&Arc::default(), &subscribers);
        subscriptions.add(Topic::Channel, &names[1..], |_| Receives::Yes).expect("there is room");
        let refused =
            subscriptions.add(Topic::Pattern, &names[..2], |_| Receives::Yes).expect_err("one too many");
        assert!(refused.to_string().contains(&SUBSCRIPTIONS_MAX.to_string()));
        assert_eq!(subscribers.name_count(Topic::Pattern), 0);
        assert!(
            subscriptions.add(Topic::Channel, &names, |_| Receives::Yes).is_ok(),
            "a repeated name takes no room"
        );
        drop(subscriptions);
        assert_eq!(subscribers.name_count(Topic::Channel), 0);
    }

    #[tokio::test]
    async fn a_slow_subscriber_is_disconnected_and_others_continue() {
        let clients = Default::default();
        let subscribers = Default::default();
        let [slow, quick] = [(); 2].map(|()| {
            let mut subscriptions = connect(&clients, &subscribers);
            subscriptions.add(Topic::Channel, &["news".into()], |_| Receives::Yes).expect("there is room");
            subscriptions
        });
        let limit = OutputLimit { hard_bytes: 2500, ..OutputLimit::default() };
        for receivers in [2, 2, 1, 1] {
            assert_eq!(subscribers.deliver(&message(1000), &limit).await.receivers, receivers);
            assert_eq!(quick.take_messages(usize::MAX).len(), 1);
        }
        assert!(
            slow.client.is_killed() && slow.take_messages(usize::MAX).is_empty() && !quick.client.is_killed()
        );
    }

    #[tokio::test]
    async fn a_gap_disconnects_only_those_who_may_have_missed_a_message() {
        let clients = Default::default();
        let subscribers = Default::default();
        let subscribe = |receives: Receives| {
            let mut subscriptions = connect(&clients, &subscribers);
            subscriptions.add(Topic::Pattern, &["*".into()], |_| receives).expect("there is room");
            subscriptions
        };
        let early = subscribe(Receives::Yes);
        let for_events = subscribe(Receives::Never);
        let gap = Instant::now();
        std::thread::sleep(std::time::Duration::from_millis(1));
        let late = subscribe(Receives::Yes);
        subscribers.close_at_gap(gap);
        assert_eq!([&early, &for_events, &late].map(|it| it.client.is_killed()), [true, false, false]);
        assert_eq!(subscribers.deliver(&message(1), &OutputLimit::default()).await.receivers, 1);
    }
}
