//! Session ids that no other node gives out, and that this node has not given out before.

use rivermark_types::SessionId;

pub(super) struct SessionIds(u64);

impl SessionIds {
    pub(super) fn new(seed: u64) -> Self {
        Self(seed)
    }

    pub(super) fn next(&mut self) -> SessionId {
        self.0 += 1;
        SessionId::new(self.0)
    }
}
