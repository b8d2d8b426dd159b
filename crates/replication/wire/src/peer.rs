//! Messages between routers and leaders.
#![allow(missing_docs, reason = "generated code; the proto file documents it")]
include!("../../../../proto/generated/rivermark.peer.v1.rs");

impl StorageStatus {
    /// How much more the node may write before it reaches its reserve; `None` without a limit.
    pub fn disk_room(&self) -> Option<u64> {
        Some(
            self.disk_limit_bytes?
                .saturating_sub(self.disk_used_bytes.saturating_add(self.disk_reserve_bytes)),
        )
    }
}
