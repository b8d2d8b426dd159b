//! Lets a blocked XREAD on the leader's node take its entries from the replica, without another round trip between nodes.
//!
//! Once a quorum has confirmed a query that began after the XREAD, the replica has all that was acknowledged before the XREAD. Its
//! later states are committed, so each was the shard's state at some moment during the XREAD. No clock is needed for that.

use std::sync::{Arc, Weak};

use rivermark_commands::query::XRead;
use rivermark_commands::{Outcome, Query};
use rivermark_raft::Replica;
use rivermark_raft::mutants::{self, Mutant};
use rivermark_stream::Machine;

use crate::counters::Counters;

pub struct LocalRead {
    /// A blocked reader must not keep a removed replica alive.
    replica: Weak<Replica>,
    /// From [`Replica::begin_read`].
    number: u64,
    counters: Arc<Counters>,
}

impl LocalRead {
    pub(super) fn begin(replica: &Arc<Replica>, counters: &Arc<Counters>) -> Self {
        Self {
            replica: Arc::downgrade(replica),
            number: replica.begin_read(),
            counters: Arc::clone(counters),
        }
    }

    /// The reply, if the replica may answer, owns all streams, and has a few entries for the reader.
    pub fn entries(&self, read: &XRead) -> Option<Outcome> {
        let replica = self.replica.upgrade()?;
        // Only the leader has the shard's time, by which streams expire.
        let may_answer = replica.has_confirmed_read(self.number) && replica.is_leader();
        if !may_answer && !mutants::is_on(Mutant::ReadUnconfirmedReplica) {
            return None;
        }
        let query = Query::XRead(read.clone());
        let stamp = replica.stamp();
        replica.with_machine(|machine: &Machine| {
            let now = machine.time_at(stamp);
            let outcome = machine.small_answer(now, &query)?;
            if !matches!(&outcome, Outcome::Streams(found) if !found.streams.is_empty()) {
                return None;
            }
            self.counters.count(&machine.lookups(now, &query));
            Some(outcome)
        })
    }
}
