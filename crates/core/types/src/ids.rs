//! Numeric ids. They are distinct types, so that swapped arguments do not compile.

macro_rules! id {
    ($(#[$doc:meta])* $name:ident($inner:ty)) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name($inner);

        impl $name {
            pub const fn new(raw: $inner) -> Self {
                Self(raw)
            }

            pub const fn get(self) -> $inner {
                self.0
            }
        }

        impl std::fmt::Display for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                self.0.fmt(f)
            }
        }
    };
}

id! {
    /// A node of the cluster, from 1 to 1,048,575. The id of a removed node is never reused.
    NodeId(u64)
}
id! {
    /// One Raft group and the slots it owns. Zero is the metadata shard.
    ShardId(u32)
}
id! {
    /// A Raft term. Zero before the first election.
    Term(u64)
}
id! {
    /// The position of a log entry in a shard's Raft log. The first real entry is 1.
    LogIndex(u64)
}
id! {
    /// A client connection of one node. Ids grow, and are not reused while the node runs.
    ConnectionId(u64)
}
id! {
    /// A router's session with a shard: the scope of the sequence numbers that provide exactly-once
    /// execution. Zero means no session: such commands are applied each time they appear in the log.
    SessionId(u64)
}
id! {
    /// One version of a block or a section. A shard's machine counts them upwards, so all replicas use the same ids.
    BlobId(u64)
}

impl NodeId {
    /// The most bits that a node's id can have.
    pub const BITS: u32 = 20;
}

impl ShardId {
    /// The shard that holds the cluster's metadata and no streams.
    pub const METADATA: Self = Self(0);
}

impl SessionId {
    /// Commands without a session are not deduplicated.
    pub const NONE: Self = Self(0);
}
