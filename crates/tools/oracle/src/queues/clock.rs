//! Bounds on the shard's clock, which decides when leases and waits end.
//!
//! That clock can jump ahead or stall, so the clients' own says nothing about it. But it never goes back, and every id that
//! XADD generates is a reading of it. So a call took effect between the readings before and after it.

use super::queue::{Call, Request};
use crate::operation::Reply;

pub struct ShardClock {
    /// When each reading ended, with the greatest one so far.
    floors: Vec<(u64, u64)>,
    /// When each reading began, with the least one from then on.
    ceilings: Vec<(u64, u64)>,
}

impl ShardClock {
    pub fn of(calls: &[Call]) -> Self {
        let mut floors = Vec::new();
        let mut ceilings = Vec::new();
        for call in calls {
            if let (
                Request::ReadClock | Request::Add { due_ms: None, is_idempotent: false, .. },
                Some(Reply::Added { id }),
            ) = (&call.request, &call.reply)
            {
                floors.push((call.ended_ns, id.ms));
                ceilings.push((call.invoked_ns, id.ms));
            }
        }
        floors.sort_unstable();
        let mut greatest = 0;
        let mut least = u64::MAX;
        for (_, ms) in &mut floors {
            greatest = greatest.max(*ms);
            *ms = greatest;
        }
        for (_, ms) in ceilings.iter_mut().rev() {
            least = least.min(*ms);
            *ms = least;
        }
        Self { floors, ceilings }
    }

    /// The clock showed at least this at a time of the clients.
    pub fn floor_at(&self, ns: u64) -> u64 {
        self.floors[..self.floors.partition_point(|(ended_ns, _)| *ended_ns < ns)]
            .last()
            .map_or(0, |(_, ms)| *ms)
    }

    /// The clock showed at most this.
    pub fn ceiling_at(&self, ns: u64) -> u64 {
        let next = self.ceilings.partition_point(|(invoked_ns, _)| *invoked_ns <= ns);
        self.ceilings.get(next).map_or(u64::MAX, |(_, ms)| *ms)
    }

    pub fn floor(&self, call: &Call) -> u64 {
        self.floor_at(call.invoked_ns)
    }

    pub fn ceiling(&self, call: &Call) -> u64 {
        self.ceiling_at(call.ended_ns)
    }
}
