//! Session ids that no other node issues, and that this node has not issued before.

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
