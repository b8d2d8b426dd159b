//! Writes what a connection gets besides replies: published messages, Sentinel's events and MONITOR's lines.

use super::Connection;
use super::pipeline::Event;
use crate::clients::connection_state::Subscriber;
use crate::clients::monitors::MonitorHandle;
use crate::execute::task::{DispatchedRequest, Next, Task};

/// How much a connection encodes ahead of its socket. The rest stays in its mailbox, where subscribers share it.
pub(super) const MESSAGE_CHUNK_BYTES: usize = 32 * 1024;

impl Connection {
    /// Holds messages back if they must follow the reply to this request. As in Redis, so must a monitor's own line.
    pub(super) fn order_messages(&mut self, request: &DispatchedRequest) {
        let may_block = matches!(request.next, Next::Exclusive(Task::Read(..) | Task::ReadGroup(..)));
        if self.state.subscriber.is_some() && request.precedes_messages()
            || self.state.monitor.is_some() && !may_block
        {
            self.pipeline.observe(Event::PrecedesMessages);
        }
    }

    pub(super) fn write_events(&mut self) {
        let Some(subscriber) = &mut self.state.subscriber else { return };
        let view = self.node.config.address_view_at(self.client.local().port());
        let Subscriber { subscriptions, events } = &mut **subscriber;
        for message in self.node.sentinel.take_messages(events, subscriptions, &self.client, view) {
            self.output.writer(self.state.protocol).frame(&message);
        }
    }

    /// Writes until the output has about this size.
    #[inline]
    pub(super) fn write_messages(&mut self, output_max: usize) {
        let has_any = self.state.subscriber.is_some() || self.state.monitor.is_some();
        if has_any && self.pipeline.takes_messages() && self.output.len() < output_max {
            self.take_messages(output_max - self.output.len());
        }
    }

    fn take_messages(&mut self, bytes_max: usize) {
        if let Some(monitor) = &self.state.monitor {
            self.output.push_encoded(&monitor.take());
        }
        if let Some(Subscriber { subscriptions, .. }) = self.state.subscriber.as_deref_mut() {
            for message in
                subscriptions.take_messages(bytes_max).into_iter().chain(subscriptions.remove_moved())
            {
                self.output.writer(self.state.protocol).frame(&message);
                self.work += 1;
            }
        }
        self.state.subscriber.take_if(|subscriber| subscriber.subscriptions.is_empty());
        self.count_output();
    }
}

/// Resolves when there are MONITOR lines.
pub(super) async fn monitored(monitor: Option<&MonitorHandle>) {
    match monitor {
        Some(watching) => watching.ready().await,
        None => std::future::pending().await,
    }
}

/// Resolves when there are published messages or events of Sentinel.
pub(super) async fn has_messages(subscriber: &mut Option<Box<Subscriber>>) {
    let Some(Subscriber { subscriptions, events }) = subscriber.as_deref_mut() else {
        return std::future::pending().await;
    };
    tokio::select! {
        biased;
        () = events.changed() => {}
        () = subscriptions.ready() => {}
    }
}
