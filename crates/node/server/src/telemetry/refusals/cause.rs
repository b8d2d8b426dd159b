//! The causes for which a client is refused or kept waiting. A new limit needs a row here, and no check of its own.

pub use rivermark_inspect::status::Severity;
use rivermark_protocol::ReplyError;

macro_rules! causes {
    ($($variant:ident($name:literal, $severity:ident, $effect:literal, $advice:literal),)*) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Cause {
            $(#[doc = $effect] $variant,)*
        }

        impl Cause {
            pub const ALL: &[Self] = &[$(Self::$variant),*];

            /// For programs.
            pub fn name(self) -> &'static str {
                match self { $(Self::$variant => $name,)* }
            }

            pub fn severity(self) -> Severity {
                match self { $(Self::$variant => Severity::$severity,)* }
            }

            /// Completes a sentence that begins with "clients".
            pub fn effect(self) -> &'static str {
                match self { $(Self::$variant => $effect,)* }
            }

            pub fn advice(self) -> &'static str {
                match self { $(Self::$variant => $advice,)* }
            }
        }
    };
}

causes! {
    MaxClients("maxclients", Finding, "cannot connect, because the node has reached maxclients",
        "find the program that keeps the connections with `rivermark clients` or CLIENT LIST, or raise `maxclients`"),
    AcceptFailure("accept", Finding, "cannot connect, because the node cannot accept connections",
        "raise its limit of open files, or lower `maxclients`"),
    MissedMessages("messages", Finding, "lose their subscriptions, because messages may not have reached the node",
        "unless a node has just stopped, check the network from the other nodes to this one, also with large packets"),
    NoRoom("oom", Finding, "cannot add data", "trim or delete streams or values, or add memory or disk space"),
    Overload("overload", Finding, "are refused, because too many commands are waiting",
        "send less, or add nodes and shards"),
    Failure("errors", Finding, "get errors", "check the other findings, and the log of this node"),
    NoAnswer("no-answer", Finding, "have got no answer",
        "check the network from this node to the shard's leader, also with large packets, and the leader's log"),
    ReplyMemory("maxmemory-clients", Finding, "wait for their replies, because unread ones fill maxmemory-clients",
        "find the slow readers with CLIENT LIST, or raise `maxmemory-clients`"),
    LongWait("wait", Finding, "wait for their replies", "check the slow log, and the logs of this node and of the leaders"),
    ScriptWait("script-wait", Hint, "have waited for a long script", "let the script do less at once, or end it with SCRIPT KILL"),
    ScriptLimit("script-limit", Hint, "have run scripts that met a limit", "let the script do less at once"),
    SizeLimit("size-limit", Hint, "have exceeded a limit of size", "send or ask for less at once"),
    QueueFull("queue-full", Hint, "have added jobs to a full queue", "let its groups catch up, or raise the stream's limit"),
    OutputLimit("output-limit", Hint, "were disconnected, because they did not read their replies or messages",
        "let them read faster, or raise `client-output-buffer-limit` or `maxmemory-clients`"),
    SpoolLimit("spool-limit", Hint, "were disconnected, because their requests or replies could not be spooled",
        "send shorter pipelines, or raise `client-spool-limit` or `maxdisk-clients`"),
    DatabaseLimit("database-limit", Hint, "cannot add data to a database that has reached a limit",
        "see `rivermark usage`. Trim or delete its keys, or raise the limit with `rivermark limits set`"),
    ConnectionLimit("connections", Hint, "cannot connect, because their user has reached its connections limit",
        "find the program with `rivermark clients`, or raise the limit with `rivermark limits set`"),
    SubscriptionLimit("subscriptions", Hint, "cannot subscribe, because their user has reached its subscriptions limit",
        "let the program unsubscribe, or raise the limit with `rivermark limits set`"),
    WriteRate("write-rate", Hint, "were slowed, because their user has reached its write-rate limit",
        "let the program write less, or raise the limit with `rivermark limits set`"),
    ScriptShare("script-share", Hint, "were slowed, because their user has reached its script-share limit",
        "find the scripts in the slow log, or raise the limit with `rivermark limits set`"),
    Login("login", Hint, "have sent a wrong password, or none", "find them with ACL LOG, and give them the right one"),
    Permission("permission", Hint, "have sent commands that their users may not run", "find the commands with ACL LOG"),
    ProtectedMode("protected-mode", Hint, "on other machines cannot connect, because there is no password",
        "set `requirepass-file`, or turn `protected-mode` off"),
    ReadOnly("standby", Hint, "have tried to write to a standby", "send them to its source, or run `rivermark promote`"),
    CrossSlot("crossslot", Hint, "get CROSSSLOT", "give the keys the same hash tag, as in {order}:new and {order}:done"),
    MissingCommand("commands", Hint, "have sent commands that Rivermark does not have",
        "a library may hide the error, so check the programs that send them"),
}

impl Cause {
    /// `None` if the error is an ordinary result, or is recorded where more is known about it.
    pub fn of(error: &ReplyError) -> Option<Self> {
        use ReplyError::*;
        Some(match error {
            // A consequence of another error, a normal stop, and the way in which libraries ask whether they need a password.
            Skipped | ShuttingDown | HelloUnauthenticated => return None,
            Overloaded | OutboxFull(_) => Self::Overload,
            DatabaseFull(..) => Self::DatabaseLimit,
            UserConnectionLimit(..) => Self::ConnectionLimit,
            UserSubscriptionLimit(..) => Self::SubscriptionLimit,
            Internal(_) => Self::Failure,
            CommandTooLarge | EntryTooLarge | RangeTooLarge | ReplyTooLarge | StringTooLong
            | TransactionTooLarge | ScriptTooLarge | DumpTooLarge | TooManySubscriptions | ChannelTooLong
            | NoDiskSpace(..) => Self::SizeLimit,
            ScriptTimedOut
            | ScriptOutOfMemory
            | ScriptOutputTooLarge
            | ScriptTimedOutAtCap
            | ScriptOutOfMemoryAtCap
            | ScriptOutputTooLargeAtCap
            | ScriptNotExtended(_)
            | ScriptReplyTooDeep => Self::ScriptLimit,
            _ => match error.code() {
                "OOM" => Self::NoRoom,
                "CLUSTERDOWN" | "TIMEOUT" | "TRYAGAIN" | "LOADING" => Self::Failure,
                "FULL" => Self::QueueFull,
                "NOAUTH" | "WRONGPASS" => Self::Login,
                "NOPERM" => Self::Permission,
                "READONLY" => Self::ReadOnly,
                _ => return None,
            },
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_errors_that_a_client_cannot_avoid_degrade_the_cluster() {
        let severity = |error| Cause::of(&error).map(Cause::severity);
        for error in
            [ReplyError::OutOfMemory, ReplyError::OutcomeUnknown, ReplyError::Fenced, ReplyError::Overloaded]
        {
            assert_eq!(severity(error), Some(Severity::Finding));
        }
        let copy = ReplyError::NoDiskSpace("9".into(), "1".into());
        for error in [ReplyError::QueueFull, ReplyError::KeyForbidden, ReplyError::ScriptTimedOut, copy] {
            assert_eq!(severity(error), Some(Severity::Hint));
        }
        for error in [ReplyError::Syntax, ReplyError::GroupExists, ReplyError::NoScript, ReplyError::Skipped]
        {
            assert_eq!(severity(error), None);
        }
    }
}
