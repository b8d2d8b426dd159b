//! The rows of a `QueueTable`. Clusters of different releases exchange them, so their encoding must stay readable.

use bytes::Bytes;
use rivermark_commands::Fields;
use rivermark_commands::codec::wire_struct;
use rivermark_types::ConsumerName;

use crate::stream::jobs::Presence;

/// The first field of a job's row. The second is its timer: when it was delivered, or until when it waits. Further ones
/// repeat its state and timer for clients, which cannot read the others. The last is the order key of a removed job.
pub(crate) struct JobRow {
    pub(crate) consumer: Option<ConsumerName>,
    pub(crate) deliveries: u64,
    pub(crate) presence: Presence,
    pub(crate) fields: Option<Fields>,
    pub(crate) error: Option<Bytes>,
}

wire_struct! { JobRow { consumer, deliveries, presence, fields, error } }
