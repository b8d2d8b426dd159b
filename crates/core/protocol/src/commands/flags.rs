//! Properties of commands: flags, which determine how the server treats a command, and ACL categories, which
//! determine who may use it.

macro_rules! bits {
    ($(#[$doc:meta])* $name:ident { $($(#[$bit_doc:meta])* $bit:ident = $text:literal,)* }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
        pub struct $name(u32);

        impl $name {
            /// Every bit with its name in COMMAND's reply.
            const NAMES: &'static [(Self, &'static str)] = &[$((Self::$bit, $text),)*];
            bits!(@each 0u32; $($(#[$bit_doc])* $bit,)*);

            pub const NONE: Self = Self(0);

            /// The union of both sets.
            pub const fn with(self, other: Self) -> Self {
                Self(self.0 | other.0)
            }

            /// Whether all of `other` are in the set.
            pub const fn contains(self, other: Self) -> bool {
                self.0 & other.0 == other.0
            }

            /// The set with only this bit, ignoring the case of its name.
            pub fn from_name(name: &[u8]) -> Option<Self> {
                let mut all = Self::NAMES.iter();
                all.find(|(_, known)| known.as_bytes().eq_ignore_ascii_case(name)).map(|(bit, _)| *bit)
            }

            pub fn all_names() -> impl Iterator<Item = &'static str> {
                Self::NAMES.iter().map(|(_, name)| *name)
            }

            /// The names of the bits in the set.
            pub fn names(self) -> impl Iterator<Item = &'static str> {
                Self::NAMES.iter().filter(move |(bit, _)| self.contains(*bit)).map(|(_, name)| *name)
            }
        }
    };
    (@each $shift:expr; $(#[$doc:meta])* $bit:ident, $($rest:tt)*) => {
        $(#[$doc])*
        pub const $bit: Self = Self(1 << ($shift));
        bits!(@each $shift + 1; $($rest)*);
    };
    (@each $shift:expr;) => {};
}

bits! {
    /// How the server treats a command. The names and meanings are those of COMMAND.
    CommandFlags {
        /// The command changes keys.
        WRITE = "write",
        /// The command reads keys.
        READONLY = "readonly",
        /// The command may increase memory use.
        DENYOOM = "denyoom",
        /// The command is for operators.
        ADMIN = "admin",
        /// The command is about channels and their subscribers.
        PUBSUB = "pubsub",
        /// Scripts can't use the command.
        NOSCRIPT = "noscript",
        /// The command may wait for data.
        BLOCKING = "blocking",
        /// The command works while the node is starting.
        LOADING = "loading",
        /// The command works on a node whose data may be out of date.
        STALE = "stale",
        /// The command is not allowed inside MULTI.
        NO_MULTI = "no_multi",
        /// The command is not available while a replica in Redis loads the data it received.
        NO_ASYNC_LOADING = "no_async_loading",
        /// Kept out of the slow log, because the arguments are secret or the individual steps are logged.
        SKIP_SLOWLOG = "skip_slowlog",
        /// Redis accepts the command for a slot that is just moving to the node.
        ASKING = "asking",
        /// The command takes constant or logarithmic time.
        FAST = "fast",
        /// The command works before the client has authenticated.
        NO_AUTH = "no_auth",
        /// The command works while a script blocks the server.
        ALLOW_BUSY = "allow_busy",
        /// MONITOR in Redis shows the commands of a script instead.
        SKIP_MONITOR = "skip_monitor",
        /// The command may have no keys.
        NO_MANDATORY_KEYS = "no_mandatory_keys",
        /// The keys have no fixed positions; use COMMAND GETKEYS.
        MOVABLE_KEYS = "movablekeys",
    }
}

bits! {
    /// ACL categories, with the names and order of `ACL CAT`. The categories of unsupported data types
    /// contain no commands, but rules may still name them.
    AclCategories {
        /// Commands for keys of any type.
        KEYSPACE = "keyspace",
        /// Commands that read keys.
        READ = "read",
        /// Commands that change keys.
        WRITE = "write",
        SET = "set",
        SORTED_SET = "sortedset",
        LIST = "list",
        HASH = "hash",
        STRING = "string",
        ARRAY = "array",
        BITMAP = "bitmap",
        HYPERLOGLOG = "hyperloglog",
        GEO = "geo",
        STREAM = "stream",
        PUBSUB = "pubsub",
        /// Commands for operators.
        ADMIN = "admin",
        /// Commands that take constant or logarithmic time.
        FAST = "fast",
        /// All commands that are not [`Self::FAST`].
        SLOW = "slow",
        /// Commands that may wait for data.
        BLOCKING = "blocking",
        /// Commands that can harm other clients or reveal what they do.
        DANGEROUS = "dangerous",
        CONNECTION = "connection",
        TRANSACTION = "transaction",
        SCRIPTING = "scripting",
        JSON = "json",
        SEARCH = "search",
        TDIGEST = "tdigest",
        CMS = "cms",
        BLOOM = "bloom",
        CUCKOO = "cuckoo",
        TOPK = "topk",
        TIMESERIES = "timeseries",
    }
}
