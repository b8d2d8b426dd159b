//! Messages between routers and leaders.
#![allow(missing_docs, reason = "generated code; the proto file documents it")]
include!("../../../../proto/generated/rivermark.peer.v1.rs");

impl StorageStatus {
    /// The room that the node has reported, without the state of its file system.
    pub fn room(&self) -> rivermark_types::room::Room {
        use rivermark_types::room::Room;
        Room {
            used: self.disk_used_bytes,
            log: self.log_bytes,
            pinned: self.disk_pinned_bytes,
            limit: self.disk_limit_bytes,
            reserve: self.disk_reserve_bytes,
            planned_snapshot_max: self.snapshot_room_bytes.unwrap_or(u64::MAX),
            is_short: self.is_disk_short,
            ..Room::UNLIMITED
        }
    }
}
