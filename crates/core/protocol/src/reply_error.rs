//! Every error that a client can receive, with its code and wording.
//!
//! This list is closed. Clients branch on the first word, the code, so it is part of the interface. The
//! wording is that of Redis if Redis has the error. Text from the client replaces `{}`, with line ends turned
//! into blanks so that it cannot forge a reply.

mod rejection;

use std::fmt;

use bytes::{BufMut, Bytes};

/// The texts that replace `{}` in a wording.
type Inserts<'a> = [&'a [u8]; 2];

macro_rules! reply_errors {
    ($($(#[$doc:meta])* $name:ident $(($($insert:ident),+))? => $wording:literal,)*) => {
        /// An error reply.
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub enum ReplyError {
            $($(#[$doc])* #[doc = concat!("`", $wording, "`")] $name $(($(reply_errors!(@type $insert)),+))?,)*
        }

        impl ReplyError {
            /// The wording of every error, with `{}` for inserted text.
            pub const WORDINGS: &[&str] = &[$($wording),*];

            fn wording(&self) -> (&'static str, Inserts<'_>) {
                match self {
                    $(Self::$name $(($($insert),+))? => ($wording, inserts([$($(&$insert[..]),+)?])),)*
                }
            }
        }
    };
    (@type $insert:ident) => { Bytes };
}

fn inserts<const N: usize>(given: [&[u8]; N]) -> Inserts<'_> {
    let mut all: Inserts<'_> = [b"", b""];
    all[..N].copy_from_slice(&given);
    all
}

reply_errors! {
    // Errors that any command can return.
    Syntax => "ERR syntax error",
    NotAnInteger => "ERR value is not an integer or out of range",
    NotAFloat => "ERR value is not a valid float",
    NotPositive => "ERR value is out of range, must be positive",
    OutOfRange(low, high) => "ERR value is out of range, value must between {} and {}",
    WrongArity(name) => "ERR wrong number of arguments for '{}' command",
    UnknownCommand(name, details) => "ERR unknown command '{}'{}",
    UnknownSubcommand(name, container) => "ERR unknown subcommand '{}'. Try {} HELP.",
    SubcommandSyntax(name, container) => "ERR unknown subcommand or wrong number of arguments for '{}'. Try {} HELP.",
    NoSuchKey => "ERR no such key",
    CommandTooLarge => "ERR command is larger than the server accepts, which is 16 MiB",
    Protocol(what) => "ERR Protocol error: {}",

    // Policies.
    OptionOutOfRange(option, range) => "ERR {} must be between {}",
    OptionTwice(option) => "ERR {} specified multiple times",
    OptionNotAnInteger(option, expected) => "ERR value is not an integer or out of range: {} takes {}",
    OptionInvalid(option, reason) => "ERR {}: {}",
    PolicyNeedsAckWait => "ERR a policy needs ACKWAIT",
    MaxDeliverNeedsDeadLetter => "ERR MAXDELIVER needs DEADLETTER",
    DeadLetterIsSource => "ERR DEADLETTER must be another stream",
    NoDeadLetter => "ERR the group has no DEADLETTER",
    InvalidDueTime(field) => "ERR {} must be a time or Unix milliseconds, or a delay such as +5m or +180d",
    DelayedIdTaken => "ERR The ID specified in XADD belongs to a delayed entry",
    DelayWithPastId => "ERR The entry is due later, but the ID specified in XADD is not in the future; use * as the ID",
    AmbiguousDueId => "ERR The ID specified in XADD may be a number or a time after the year 2286; use * as the ID, or remove DELAY-FIELD",
    QueueFull => "FULL the entry would push an unfinished job out of the stream: let the groups catch up, or raise the limit",
    NackNeedsPolicy => "ERR DELAY and REASON need a group with a policy: set one with XGROUP SETPOLICY",
    HoldsDeadLetters => "WRONGTYPE The key holds dead letters, which SET would delete: use another key, or DEL this one first",
    OrderNeedsAck => "ERR NOACK cannot be used in a group with ORDERFIELD, where an XACK lets the next entry of a key start",
    EntriesQueued(count) => "ERR entries are queued behind others of their key ({} now): let the group finish them, or first release them by setting only ORDERFIELD to \"\"",
    TooManyToOrder(count) => "ERR ORDERFIELD can be set with at most 100000 pending entries, of 128 MiB in all, and the group has {}: acknowledge some first",
    SelectionSuspended => "ERR the stream is being imported, so the group's ORDERFIELD or FILTER cannot apply yet: let the import finish, or send XIMPORT END to use the copy as it is",
    LoadExpired => "ERR the stream has been loaded with this idempotent id before, and has forgotten which entries that added, because its IDMP-DURATION has passed or changed. Look at the stream, and add only what it lacks, with a new id",
    RedriveRefused(reason) => "ERR nothing was redriven: {}",
    Trimmed(after, first) => "TRIMMED entries after {} are gone, the first left is {}",
    TooManyDefaultPolicies(max) => "ERR the cluster has {} default policies: remove one with XDEFAULT DEL, or use wider patterns",
    NotImporting => "ERR the stream is not being imported: send XIMPORT BEGIN first",
    ReadOnly => "READONLY this cluster is a standby: write to its source, or run `rivermark promote`",
    NotFollower => "NOTFOLLOWER the cluster has been promoted, or has another follower",
    NotStandby => "ERR this cluster is not a standby: check the address",
    StandbyTimeAhead => "ERR the standby's time is ahead of its clocks, so keys would expire and jobs fail early: run `rivermark cluster reset-time`, or force the promotion (--force)",
    StandbyRequestDamaged => "ERR the request is damaged, or is not from a follower",
    CopyIncomplete => "ERR the copy is incomplete, so even old data may be missing: let the follower finish, or force the promotion (--force)",
    InvalidRow => "ERR the row is not one of XINFO EXPORT, or its job is beyond the stream's last ID",
    UpgradeIncomplete(reason) => "ERR the command needs the cluster's upgrade to be complete: {}",

    // Entry ids and ranges.
    InvalidEntryId => "ERR Invalid stream ID specified as stream command argument",
    InvalidRangeStart => "ERR invalid start ID for the interval",
    InvalidRangeEnd => "ERR invalid end ID for the interval",
    InvalidScore => "ERR min or max is not a float",

    // XADD, XTRIM, XSETID.
    EntryIdZero => "ERR The ID specified in XADD must be greater than 0-0",
    EntryIdTooSmall => "ERR The ID specified in XADD is equal or smaller than the target stream top item",
    EntryIdsExhausted => "ERR The stream has exhausted the last possible ID, unable to add more items",
    EntryTooLarge => "ERR Elements are too large to be stored",
    TrimTwice => "ERR syntax error, MAXLEN and MINID options at the same time are not compatible",
    TrimMissing => "ERR syntax error, XTRIM must be called with a trimming strategy",
    NegativeMaxLength => "ERR The MAXLEN argument must be >= 0.",
    NegativeLimit => "ERR The LIMIT argument must be >= 0.",
    LimitWithoutTrim => "ERR syntax error, LIMIT cannot be used without specifying a trimming strategy",
    LimitWithoutApproximation => "ERR syntax error, LIMIT cannot be used without the special ~ option",
    IdempotentWithId => "ERR syntax error, IDMP/IDMPAUTO can be used only with auto-generated IDs",
    IdempotentTwice => "ERR syntax error, IDMP/IDMPAUTO specified multiple times",
    IdempotentProducerEmpty(option) => "ERR syntax error, {} requires a non-empty producer ID",
    IdempotentIdOptionEmpty => "ERR syntax error, IDMP requires a non-empty idempotent ID",
    NothingToConfigure => "ERR At least one parameter must be specified",
    IdempotentDuration => "ERR IDMP-DURATION must be between 1 and 86400 seconds",
    IdempotentDurationTwice => "ERR IDMP-DURATION specified multiple times",
    IdempotentSize => "ERR IDMP-MAXSIZE must be between 1 and 10000 entries",
    IdempotentSizeTwice => "ERR IDMP-MAXSIZE specified multiple times",
    ProducerEmpty => "ERR producer ID must be non-empty",
    IdempotentIdEmpty => "ERR idempotent ID must be non-empty",
    NoSuchEntry => "ERR No such message in stream",
    IdempotentIdTaken => "ERR IID already exists for this producer with a different stream ID",
    IdCountNotPositive => "ERR Number of IDs must be a positive integer",
    IdCountMismatch => "ERR The `numids` parameter must match the number of arguments",
    EntriesAddedNegative => "ERR entries_added must be positive",
    EntriesAddedBelowLength => "ERR The entries_added specified in XSETID is smaller than the target stream length",
    SetIdBelowGivenMaxDeleted => "ERR The ID specified in XSETID is smaller than the provided max_deleted_entry_id",
    SetIdBelowMaxDeleted => "ERR The ID specified in XSETID is smaller than current max_deleted_entry_id",
    SetIdBelowLastEntry => "ERR The ID specified in XSETID is smaller than the target stream top item",

    RangeTooLarge => "ERR The range holds more than the server returns at once, use COUNT",

    // XREAD, XREADGROUP.
    UnbalancedXRead => "ERR Unbalanced 'xread' list of streams: for each stream key an ID, '+', or '$' must be specified.",
    UnbalancedXReadGroup => "ERR Unbalanced 'xreadgroup' list of streams: for each stream key an ID or '>' must be specified.",
    NewIdOutsideGroup => "ERR The > ID can be specified only when calling XREADGROUP using the GROUP <group> <consumer> option.",
    OptionOfXReadGroup(option) => "ERR The {} option is only supported by XREADGROUP. You called XREAD instead.",
    GroupMissing => "ERR Missing GROUP option for XREADGROUP",
    LastIdInGroup(id) => "ERR The {} ID is meaningless in the context of XREADGROUP: you want to read the history of this consumer by specifying a proper ID, or use the > ID to get new messages. The {} ID would just return an empty result set.",
    TimeoutNotAnInteger => "ERR timeout is not an integer or out of range",
    TimeoutNegative => "ERR timeout is negative",
    TimeoutOutOfRange => "ERR timeout is out of range",

    MaxCountNotPositive => "ERR MAXCOUNT must be > 0",
    MaxSizeNotPositive => "ERR MAXSIZE must be > 0",
    MaxCountBelowCount => "ERR MAXCOUNT must be >= COUNT",
    ClaimMinIdleNotAnInteger => "ERR min-idle-time is not an integer or out of range",
    ClaimMinIdleNegative => "ERR min-idle-time must be a positive integer",

    // Groups.
    KeyRequiredByXGroup => "ERR The XGROUP subcommand requires the key to exist. Note that for CREATE you may want to use the MKSTREAM option to create an empty stream automatically.",
    GroupExists => "BUSYGROUP Consumer Group name already exists",
    NoGroup(group, key) => "NOGROUP No such consumer group '{}' for key name '{}'",
    NoKeyOrGroup(key, group) => "NOGROUP No such key '{}' or consumer group '{}'",
    NoKeyOrGroupToRead(key, group) => "NOGROUP No such key '{}' or consumer group '{}' in XREADGROUP with GROUP option",
    InvalidEntriesRead => "ERR value for ENTRIESREAD must be positive or -1",
    InvalidMinIdle(command) => "ERR Invalid min-idle-time argument for {}",
    InvalidClaimOption(option) => "ERR Invalid {} option argument for XCLAIM",
    UnknownClaimOption(option) => "ERR Unrecognized XCLAIM option '{}'",
    CountNotPositive => "ERR COUNT must be > 0",

    // XNACK.
    NackMode => "ERR mode must be SILENT, FAIL, or FATAL",
    NackIdsMissing => "ERR syntax error, expected IDS keyword",
    NackIdCountNotPositive => "ERR numids must be a positive integer",
    NackIdCountMismatch => "ERR number of IDs doesn't match numids",
    NackRetryCount => "ERR Invalid RETRYCOUNT value, must be >= 0",
    UnknownNackOption(option) => "ERR Unrecognized XNACK option '{}'",

    // Values.
    WrongType => "WRONGTYPE Operation against a key holding the wrong kind of value",
    DeadLetterIsValue(key) => "WRONGTYPE Operation against a key holding the wrong kind of value: the DEADLETTER '{}' is not a stream, so rename or delete it",
    ReplyTooLarge => "ERR The reply would hold more than the 256 MiB that the server returns at once: ask for fewer keys or a smaller range, or use HSCAN or SSCAN",
    IncrementOverflow => "ERR increment or decrement would overflow",
    DecrementOverflow => "ERR decrement would overflow",
    InvalidCondition => "ERR Invalid condition. Use IFEQ, IFNE, IFDEQ, or IFDNE",
    ComparedNoString => "ERR Key should be of string type if conditions are specified",
    InvalidDigest => "ERR must be exactly 16 hexadecimal characters",
    InvalidPairCount => "ERR invalid numkeys value",
    PairsMissing => "ERR wrong number of key-value pairs",
    NotAnIntegerIn(what) => "ERR {} is not an integer or out of range",
    NotAFloatIn(what) => "ERR {} is not a valid float",
    InfiniteIncrement => "ERR BYFLOAT increment cannot be Infinity",
    BoundsCrossed => "ERR LBOUND can't be greater than UBOUND",
    EnxWithoutExpiry => "ERR ENX flag requires an expiration",
    AppliedIncrementOverflow => "ERR applied increment would overflow",
    NotAHyperLogLog => "WRONGTYPE Key is not a valid HyperLogLog string value.",
    HyperLogLogCorrupted => "INVALIDOBJ Corrupted HLL object detected",
    InvalidBitArgument => "ERR The bit argument must be 1 or 0.",
    NotNeedsOneSource => "ERR BITOP NOT must be called with a single source key.",
    NeedsTwoSources(operator) => "ERR BITOP {} must be called with at least two source keys.",
    FieldsMisplaced => "ERR Mandatory argument FIELDS is missing or not at the right position",
    FieldsMissing => "ERR missing FIELDS argument",
    FieldsTwice => "ERR FIELDS keyword specified multiple times",
    FieldsEmpty => "ERR FIELDS requires at least numfields and one field argument",
    FieldCountNotPositive => "ERR Number of fields must be a positive integer",
    FieldCountNotAboveZero => "ERR Parameter `numFields` should be greater than 0",
    InvalidFieldCount => "ERR invalid number of fields",
    FieldCountDiffers => "ERR The `numfields` parameter must match the number of arguments",
    FieldCountTooLarge => "ERR wrong number of arguments",
    UnknownArgument(word) => "ERR unknown argument: {}",
    SeveralConditions => "ERR Multiple condition flags specified",
    OnlyOneOf(options) => "ERR Only one of {} arguments can be specified",
    ExpireTimeMissing => "ERR missing expire time",
    ExpireTimeNegative => "ERR invalid expire time, must be >= 0",
    FieldDeadlineTooLate => "ERR invalid expire time: no field can expire after the year 4199",
    FieldNotAnInteger => "ERR hash value is not an integer",
    NoValuesOutsideHash => "ERR NOVALUES option can only be used in HSCAN",
    NxWithXx => "ERR XX and NX options at the same time are not compatible",
    NxWithGtOrLt => "ERR GT, LT, and/or NX options at the same time are not compatible",
    IncrementOfSeveral => "ERR INCR option supports a single increment-element pair",
    ScoreNotANumber => "ERR resulting score is not a number (NaN)",
    LimitWithRanks => "ERR syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX",
    ScoresWithNames => "ERR syntax error, WITHSCORES not supported in combination with BYLEX",
    InvalidNameBound => "ERR min or max not valid string range item",
    WeightNotAFloat => "ERR weight value is not a float",
    InputKeyMissing(command) => "ERR at least 1 input key is needed for '{}' command",
    NotAboveZero(what) => "ERR {} should be greater than 0",
    OptionNegative(option) => "ERR {} can't be negative",
    RankZero => "ERR RANK can't be zero: use 1 to start from the first match, 2 from the second ... or use negative to start from the end of the list",
    TooManyRepeats => "ERR value is out of range: a negative count may ask for at most 1000000 members",
    TimeoutNotAFloat => "ERR timeout is not a float or out of range",
    FieldNotAFloat => "ERR hash value is not a float",
    IncrementNotFinite => "ERR value is NaN or Infinity",
    SumNotFinite => "ERR increment would produce NaN or Infinity",
    OffsetOutOfRange => "ERR offset is out of range",
    StringTooLong => "ERR string exceeds maximum allowed size, which is 16711680 bytes together with its key: split it over several keys",
    InvalidBitOffset => "ERR bit offset is not an integer or out of range",
    InvalidBit => "ERR bit is not an integer or out of range",
    InvalidBitFieldType => "ERR Invalid bitfield type. Use something like i16 u8. Note that u64 is not supported but i64 is.",
    InvalidOverflow => "ERR Invalid OVERFLOW type specified",
    BitFieldReadOnly => "ERR BITFIELD_RO only supports the GET subcommand",
    IndexOutOfRange => "ERR index out of range",

    // Scripts.
    NoScript => "NOSCRIPT No matching script. Please use EVAL.",
    /// The interpreter or the cluster has refused a script or a library.
    ScriptInvalid(reason) => "ERR {}",
    ScriptTooLarge => "ERR A script or library may have at most 1 MiB: pass data as arguments",
    ScriptTimedOut => "ERR The script exceeded its time limit, and nothing was written: let it do less at once, or raise script-timeout-ms",
    ScriptOutOfMemory => "ERR The script exceeded its memory limit, and nothing was written: let it do less at once, or raise script-max-memory",
    ScriptOutputTooLarge => "ERR The writes and the reply of the script exceed 15 MiB, and nothing was written: let it do less at once",
    ScriptTimedOutAtCap => "ERR The script exceeded its extended time limit, and nothing was written: let it do less at once, or raise script-extended-timeout-ms",
    ScriptOutOfMemoryAtCap => "ERR The script exceeded its extended memory limit, and nothing was written: let it do less at once, or raise script-extended-max-memory. It also needs a leader with three times that much memory free",
    ScriptOutputTooLargeAtCap => "ERR The writes and the reply of the script exceed 56 MiB, or a sixth of its leader's free memory, and nothing was written: let it do less at once",
    /// With `time`, `memory` or `output`.
    ScriptNotExtended(limit) => "ERR The script exceeded its {} limit, and nothing was written. It has failed with extended limits, and so gets none for ten minutes: let it do less at once, or set script-extended-timeout-ms or script-extended-max-memory to try again",
    ScriptKilled => "ERR Script killed by user with SCRIPT KILL, and nothing was written",
    ScriptReplyTooDeep => "ERR The reply of the script is circular or has more than 128 levels, and nothing was written: return a flatter table",
    UnknownInScript(name) => "ERR Unknown Redis command called from script: '{}'",
    WrongArityInScript => "ERR Wrong number of args calling Redis command from script",
    NotAllowedInScript => "ERR This Redis command is not allowed from script",
    WriteInReadOnlyScript => "ERR Write commands are not allowed from read-only scripts.",
    ForbiddenInScript(reason) => "ERR ACL failure in script: {}",
    ScriptNotReadOnly => "ERR Can not execute a script with write flag using *_ro command.",
    NothingToKill => "NOTBUSY No scripts in execution right now.",
    ScriptNotEnded => "ERR The script has not ended yet, probably because it waits for the disk, and may start again at another leader. Repeat this command",
    NoFunction => "ERR Function not found",
    NoLibrary => "ERR Library not found",
    KeyCountNotAnInteger => "ERR Bad number of keys provided",
    UnknownLoadOption(option) => "ERR Unknown option given: {}",
    UnknownListOption(option) => "ERR Unknown argument {}",
    LibraryNameMissing => "ERR library name argument was not given",
    FunctionFlushMode => "ERR FUNCTION FLUSH only supports SYNC|ASYNC option",
    RestorePolicy => "ERR Wrong restore policy given, value should be either FLUSH, APPEND or REPLACE.",
    KeyCountNegative => "ERR Number of keys can't be negative",
    KeyCountTooLarge => "ERR Number of keys can't be greater than number of args",
    LockArgumentsMissing => "ERR The lock script needs a key, a token and, unless it releases, a time in milliseconds",
    ScriptFlushMode => "ERR SCRIPT FLUSH only support SYNC|ASYNC option",

    // Keys.
    InvalidExpireTime(command) => "ERR invalid expire time in '{}' command",
    UnsupportedOption(option) => "ERR Unsupported option {}",
    ExpireNxWithOthers => "ERR NX and XX, GT or LT options at the same time are not compatible",
    ExpireGtWithLt => "ERR GT and LT options at the same time are not compatible",
    SameKey => "ERR source and destination objects are the same",
    KeyExists => "BUSYKEY Target key name already exists.",
    PayloadInvalid => "ERR DUMP payload version or checksum are wrong",
    PayloadMalformed => "ERR Bad data format",
    PayloadOfOtherType(what) => "ERR The payload holds {}, which Rivermark does not have",
    DumpTooLarge => "ERR The key is larger than what RESTORE accepts: use COPY or a backup",
    RestoreTimeToLive => "ERR Invalid TTL value, must be >= 0",
    RestoreIdleTime => "ERR Invalid IDLETIME value, must be >= 0",
    RestoreFrequency => "ERR Invalid FREQ value, must be >= 0 and <= 255",
    IdleTimeNotTracked => "ERR The time of last access is not tracked, so there is no idle time.",
    AccessFrequencyNotTracked => "ERR An LFU maxmemory policy is not selected, access frequency not tracked. Please note that when switching between policies at runtime LRU and LFU data will take some time to adjust.",
    InvalidCursor => "ERR invalid cursor",

    // Connections.
    AuthenticationRequired => "NOAUTH Authentication required.",
    HelloUnauthenticated => "NOAUTH HELLO must be called with the client already authenticated, otherwise the HELLO <proto> AUTH <user> <pass> option can be used to authenticate the client and select the RESP protocol version at the same time",
    WrongPassword => "WRONGPASS invalid username-password pair or user is disabled.",
    NoPasswordSet => "ERR AUTH <password> called without any password configured for the default user. Are you sure your configuration is correct?",
    CommandForbidden(user, command) => "NOPERM User {} has no permissions to run the '{}' command",
    KeyForbidden => "NOPERM No permissions to access a key",
    ChannelForbidden => "NOPERM No permissions to access a channel",
    DatabaseForbidden => "NOPERM No permissions to access database",
    AclModifier(rule, reason) => "ERR Error in ACL SETUSER modifier '{}': {}",
    AclUnmatched(start) => "ERR Unmatched parenthesis in acl selector starting at '{}'.",
    UserNameInvalid => "ERR Usernames can't contain spaces or null characters",
    UserTooLarge => "ERR The user's definition is larger than the server accepts",
    UsersTooLarge => "ERR The definitions of all users are larger than the server accepts",
    DefaultUserConflict(reason) => "ERR The user default was not changed, because {}",
    UserContended => "TRYAGAIN The user is being changed by others at the same time, this change was not applied",
    CannotRemoveDefaultUser => "ERR The 'default' user cannot be removed",
    UnknownUser(name) => "ERR User '{}' not found",
    CommandNotFound(name) => "ERR Command '{}' not found",
    UnknownCategory(name) => "ERR Unknown category '{}'",
    PasswordBits => "ERR ACL GENPASS argument must be the number of bits for the output password, a positive number up to 4096",
    NoAclFile => "ERR This Redis instance is not configured to use an ACL file. You may want to specify users via the ACL SETUSER command and then issue a CONFIG REWRITE (assuming you have a Redis configuration file set) in order to store users in the Redis configuration.",
    /// Returned by EXEC if the user's permissions have changed since the command was queued.
    QueuedForbidden(reason) => "NOPERM ACLs rules changed between the moment the transaction was accumulated and the EXEC call. This command is no longer allowed for the following reason: {}",
    /// Returned if EXEC itself is not allowed.
    ExecForbidden(reason) => "EXECABORT Transaction discarded because of: {}",
    ProtectedMode => "DENIED Rivermark is running in protected mode because no password is set for the default user. In this mode connections are only accepted from the loopback interface. Set a password, or set protected-mode to no, to accept others.",
    MemoryShort => "OOM A node's machine or container is short of memory: trim or delete streams, or give it more. 'rivermark cluster status' names the node",
    DiskShort => "OOM A node's disk is nearly full: trim or delete streams, or give it more. 'rivermark cluster status' names the node",
    EntriesDamaged(first, last) => "ERR entries {} to {} are damaged on every replica: restore or trim them, or delete them with XDELDAMAGED",
    NoDiskSpace(mib, node) => "OOM The stream would take {} MiB on node {}, whose disk has no room for that: trim or delete streams, or give it more",
    OutOfMemory => "OOM command not allowed when used memory > 'maxmemory'.",
    DatabaseFull(database, limit) => "OOM Database {} has reached its {} limit: trim or delete its keys, or have the limit raised with XLIMIT SET",
    UserConnectionLimit(user, max) => "ERR max number of clients reached: the user {} has a connections limit of {} at each node",
    UserSubscriptionLimit(user, max) => "ERR The user {} has a subscriptions limit of {} at each node",
    LimitsForbidden => "NOPERM A user cannot set its own limits, and a user with limits cannot set any: log in as another administrator",
    TooManyClients => "ERR max number of clients reached",
    ProtocolVersionNotAnInteger => "ERR Protocol version is not an integer or out of range",
    ProtocolVersionUnsupported => "NOPROTO unsupported protocol version",
    HelloOption(option) => "ERR Syntax error in HELLO option '{}'",
    InvalidClientName => "ERR Client names cannot contain spaces, newlines or special characters.",
    InvalidClientAttribute(attribute) => "ERR {} cannot contain spaces, newlines or special characters.",
    UnknownClientAttribute(attribute) => "ERR Unrecognized option '{}'",
    DatabaseOutOfRange => "ERR DB index is out of range",
    NoSuchClient => "ERR No such client",
    InvalidClientId => "ERR Invalid client ID",
    ClientIdNotPositive => "ERR client-id should be greater than 0",
    MaxAgeNotAnInteger => "ERR maxage is not an integer or out of range",
    UnknownClientType(name) => "ERR Unknown client type '{}'",
    NoSuchUser(name) => "ERR No such user '{}'",
    PauseMode => "ERR CLIENT PAUSE mode must be WRITE or ALL",
    UnblockReason => "ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR",
    TrackingUnsupported => "ERR client-side caching is not supported by this server",
    CachingNoWithOptIn => "ERR CLIENT CACHING NO is only valid when tracking is enabled in OPTOUT mode.",
    CachingWithoutTracking => "ERR CLIENT CACHING can be called only when the client is in tracking mode with OPTIN or OPTOUT mode enabled",

    // Sentinel and its events.
    NoSuchMaster => "ERR No such master with that name",
    NoQuorum(usable) => "NOQUORUM {} usable Sentinels. Not enough available Sentinels to reach the majority and authorize a failover",
    MasterUnknown => "CLUSTERDOWN This node cannot reach the majority of its cluster, ask another one for the master",
    NotAllowedWhileSubscribed(command) => "ERR Can't execute '{}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this context",
    TooManySubscriptions => "ERR A connection may have at most 65536 subscriptions",
    StandbyTextTooLong => "ERR an argument of XSTANDBY may have at most 65536 bytes: give the follower fewer or shorter patterns",
    ChannelTooLong => "ERR A channel or pattern may have at most 4096 bytes",
    ChannelReserved(channel) => "ERR '{}' is reserved for the events of Sentinel, as is every word after a + or a -: publish to another channel",
    PublishRefused => "CLUSTERDOWN This node cannot reach the majority of its cluster, the message was not published",
    PublishUnconfirmed => "TIMEOUT The majority of the cluster has not confirmed the message, some subscribers may have got it",
    ClientsUnconfirmed => "TIMEOUT No node has confirmed the command, it may not have reached the clients of other nodes and routers",

    // Transactions and blocking.
    MultiNested => "ERR MULTI calls can not be nested",
    ExecWithoutMulti => "ERR EXEC without MULTI",
    DiscardWithoutMulti => "ERR DISCARD without MULTI",
    WatchInsideMulti => "ERR WATCH inside MULTI is not allowed",
    NotAllowedInMulti => "ERR Command not allowed inside a transaction",
    TransactionTooLarge => "ERR The transaction is too large, its commands may take 16777216 bytes",
    ExecAborted => "EXECABORT Transaction discarded because of previous errors.",
    Unblocked => "UNBLOCKED client unblocked via CLIENT UNBLOCK",
    UnblockedByFailover => "UNBLOCKED force unblock from blocking operation, instance state changed (master -> replica?)",

    // The node and the cluster.
    ConfigUnknown(parameter) => "ERR Unknown option or number of arguments for CONFIG SET - '{}'",
    ConfigRefused(parameter, reason) => "ERR CONFIG SET failed (possibly related to argument '{}') - {}",
    NoConfigFile => "ERR The server is running without a config file",
    ConfigFileNotWritten(reason) => "ERR Rewriting config file: {}",
    ReplicaOfRefused => "ERR REPLICAOF not allowed in cluster mode.",
    FailoverRefused => "ERR FAILOVER not allowed in cluster mode.",
    NoShutdownInProgress => "ERR No shutdown in progress.",
    ShutdownNotAbortable => "ERR The shutdown has begun to hand over leadership and cannot be aborted",
    ShutdownFailed => "ERR Errors trying to SHUTDOWN. Check logs.",
    SaveInProgress => "ERR Background save already in progress",
    SaveFailed(reason) => "ERR The snapshots were not all taken: {}",
    NothingToSave => "ERR This node holds no replicas, so there is nothing to save",
    MonitorInTransaction => "ERR MONITOR isn't allowed for DENY BLOCKING client",
    PurgeUnsupported => "ERR MEMORY PURGE is not supported: the allocator gives unused memory back by itself",
    NoLatencySamples(event) => "ERR No samples available for event '{}'",
    DebugNotAllowed => "ERR DEBUG command not allowed. If the enable-debug-command option is set to \"local\", you can run it from a local connection, otherwise you need to set this option in the configuration file, and then restart the server.",
    DebugDiskDelay => "ERR DEBUG SET-DISK-DELAY takes from 0 to 3600000 milliseconds, and then ALL, READ or WRITE",
    DebugClockSkewOutOfRange => "ERR DEBUG SET-CLOCK-SKEW takes from -3600000 to 3600000 milliseconds",
    DebugSleepOutOfRange => "ERR DEBUG SLEEP takes from 0 to 60 seconds",
    DebugProtocol => "ERR Wrong protocol type name. Please use one of the following: string|integer|double|null|array|set|map|push|verbatim|true|false",
    ExpiryAlwaysOn => "ERR expiry cannot be switched off: deadlines pass by the stamps of a shard's leader",
    InvalidSlotNumber => "ERR Invalid slot",
    InvalidSlotOrCount => "ERR Invalid slot or number of keys",
    ClusterDisabled => "ERR This instance has cluster support disabled",
    UnknownNode(id) => "ERR Unknown node {}",
    NodeNotLeader => "ERR The specified node is not a master",
    SlowLogCount => "ERR count should be greater than or equal to -1",
    GetKeysUnknownCommand => "ERR Invalid command specified",
    GetKeysNoKeys => "ERR The command has no key arguments",
    GetKeysArity => "ERR Invalid number of arguments specified for command",
    GetKeysInvalid => "ERR Invalid arguments specified for command",
    Moved(slot, address) => "MOVED {} {}",
    CrossSlot => "CROSSSLOT Keys in request don't hash to the same slot",
    CrossShard => "CROSSSLOT Keys in request don't hash to the same slot. Give them the same hash tag, as in {order}:new and {order}:done, or run the cluster with one shard: rivermark cluster reshard 1",
    /// Cross-shard operations need commands that some node does not support yet.
    OutboxFull(shard) => "TRYAGAIN Too many transactions are waiting for shard {}, none of this one was applied",
    Displaced(key) => "ERR Both keys were created while the stream was being renamed. It is kept as '{}'",
    KeyReserved(shard) => "TRYAGAIN A stream that RENAME or COPY is moving from shard {} has not arrived in time, this command was not applied",
    MoveContended => "TRYAGAIN RENAME or COPY could not reserve its keys in time, this command was not applied",
    TimesDiffer => "TRYAGAIN The shards of the two keys disagree about the time until `rivermark cluster reset-time` is run, this command was not applied",
    Resharded => "TRYAGAIN A slot has moved and this node has not learned its new shard in time, this command was not applied",
    Fenced => "TRYAGAIN Resharding has held up commands over several shards for too long, this command was not applied",
    Skipped => "TRYAGAIN Another command of this pipeline failed, this command was not applied",
    SlotNotServed => "CLUSTERDOWN Hash slot not served",
    ClusterDown => "CLUSTERDOWN The cluster is down",
    ShardDown(shard, reason) => "CLUSTERDOWN Shard {} is down, this command was not applied: {}",
    Loading => "LOADING Rivermark is starting and has not caught up with its cluster yet",
    /// Rejected before it was proposed, so it was certainly not applied.
    Overloaded => "TRYAGAIN Too many commands are waiting, none of this one was applied",
    /// Rejected before it was proposed, so it was certainly not applied.
    ShuttingDown => "CLUSTERDOWN The node is shutting down, none of this command was applied",
    /// Proposed but not confirmed in time, so it may or may not have been applied.
    OutcomeUnknown => "TIMEOUT The command was not confirmed in time, it may or may not be applied",
    /// An unknown outcome for a cross-shard command, with the status of each shard.
    PartlyApplied(shards) => "TIMEOUT The command was not confirmed in time, it may or may not be applied: {}",
    /// A bug or a damaged disk. The details are in the log.
    Internal(what) => "ERR internal error: {}",
}

impl ReplyError {
    /// The first word.
    pub fn code(&self) -> &'static str {
        let (wording, _) = self.wording();
        wording.split_once(' ').map_or(wording, |(code, _)| code)
    }

    /// The code of an encoded reply, if that is an error. One that a script has made up counts as `ERR`.
    pub fn code_of_encoded(reply: &[u8]) -> Option<&'static str> {
        let code = reply.strip_prefix(b"-")?.split(u8::is_ascii_whitespace).next()?;
        let mut codes = Self::WORDINGS.iter().filter_map(|wording| wording.split(' ').next());
        Some(codes.find(|known| known.as_bytes() == code).unwrap_or("ERR"))
    }

    /// Writes the error without the leading `-` and the line end.
    pub(crate) fn write_line(&self, out: &mut impl BufMut) {
        let (wording, inserts) = self.wording();
        let mut inserts = match self {
            // The id occurs twice in this wording.
            Self::LastIdInGroup(id) => [&id[..], &id[..]],
            _ => inserts,
        }
        .into_iter();
        for (index, part) in wording.split("{}").enumerate() {
            if index > 0 {
                put_sanitised(out, inserts.next().unwrap_or_default());
            }
            out.put_slice(part.as_bytes());
        }
    }

    /// The wrong-arity error for the command with this full name.
    pub fn wrong_arity(name: &'static str) -> Self {
        Self::WrongArity(Bytes::from_static(name.as_bytes()))
    }
}

fn put_sanitised(out: &mut impl BufMut, text: &[u8]) {
    for (index, line) in text.split(|byte| matches!(byte, b'\r' | b'\n')).enumerate() {
        if index > 0 {
            out.put_u8(b' ');
        }
        out.put_slice(line);
    }
}

impl fmt::Display for ReplyError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut line = Vec::new();
        self.write_line(&mut line);
        f.write_str(&String::from_utf8_lossy(&line))
    }
}

impl std::error::Error for ReplyError {}
