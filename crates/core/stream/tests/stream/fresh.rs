//! Short forms for machines without cold blobs.

use rivermark_commands::{Batch, NoBlobs, Outcome, Query};
use rivermark_stream::{Applied, Machine};
use rivermark_types::UnixMillis;

pub trait AllFresh {
    fn apply(&mut self, batch: &Batch) -> Applied;

    fn query(&self, now: UnixMillis, query: &Query) -> Outcome;
}

impl AllFresh for Machine {
    fn apply(&mut self, batch: &Batch) -> Applied {
        self.try_apply(batch, &NoBlobs).expect("nothing is cold")
    }

    fn query(&self, now: UnixMillis, query: &Query) -> Outcome {
        self.try_query(now, query, &NoBlobs).expect("nothing is cold")
    }
}
