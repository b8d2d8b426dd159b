//! The first bytes of records. Tags are never renumbered.

pub const START: u8 = 1;
pub const STREAM: u8 = 2;
pub const BLOCK: u8 = 3;
pub const GROUP: u8 = 4;
pub const CONSUMER: u8 = 5;
pub const PENDING: u8 = 6;
pub const SESSION: u8 = 7;
pub const OUTCOME: u8 = 8;
pub const END: u8 = 9;
pub const SETTINGS: u8 = 10;
pub const UNOWNED: u8 = 11;
pub const IDEMPOTENCE: u8 = 12;
pub const PAIR: u8 = 13;
pub const SEQUENCES: u8 = 14;
pub const OUTBOX_PART: u8 = 15;
pub const LEAVING: u8 = 16;
pub const ARRIVING: u8 = 17;
pub const RECEIPT: u8 = 18;
pub const BOUNDS: u8 = 19;
pub const CLUSTER_VERSION: u8 = 20;
pub const PENDING_MOVE: u8 = 21;
pub const OUTBOX_CANCEL: u8 = 22;
pub const QUEUED: u8 = 23;
pub const RESERVATION: u8 = 24;
pub const LEASE: u8 = 25;
pub const WATERMARKS: u8 = 26;
pub const HISTORY: u8 = 27;
pub const SECTION: u8 = 28;
pub const TAIL: u8 = 29;
// The tags from here on need `versions::QUEUES`.
pub const GROUP_EXTENDED: u8 = 30;
pub const PENDING_EXTENDED: u8 = 31;
pub const WAITING: u8 = 32;
pub const STREAM_POLICY: u8 = 33;
pub const DELAYED: u8 = 34;
pub const DELAYED_PAIR: u8 = 35;
pub const SUSPENDED: u8 = 36;
pub const QUEUES: u8 = 37;
// The tags from here on need `versions::RESHARDING`.
pub const MIGRATION: u8 = 38;
pub const SLOT_IMAGE: u8 = 39;
pub const IMAGE_DEAD_LETTER: u8 = 40;
pub const HELD_DEAD_LETTER: u8 = 41;
// The tags from here on need `versions::ACCOUNTS`.
pub const GROUP_WITH_ACCOUNT: u8 = 42;
pub const JOB: u8 = 43;
pub const STREAM_POLICY_EXTENDED: u8 = 44;
pub const FORGED: u8 = 45;
pub const DAMAGED: u8 = 46;
pub const SHARING: u8 = 47;
pub const OUTBOX_BARRIER: u8 = 48;
pub const VALUE: u8 = 49;
pub const MEMBER: u8 = 50;
pub const WAITING_DEAD_LETTER: u8 = 51;
pub const QUEUE_HEAD: u8 = 52;
pub const QUEUED_JOB: u8 = 53;
// The tags from here on need `versions::TIME_RESET`.
pub const TIME_EPOCH: u8 = 54;
pub const STREAM_POLICY_WITH_OFFSET: u8 = 55;
pub const REMOVED_KEYS: u8 = 56;
pub const IMAGE_REMOVED_KEYS: u8 = 57;
pub const GROUP_WITH_FIELDS: u8 = 58;
pub const POSITION: u8 = 59;
pub const ROLE: u8 = 60;
pub const LOSSES: u8 = 61;
pub const TERMS: u8 = 62;
pub const IDENTITY: u8 = 63;
pub const SCRIPT_TIME: u8 = 64;
pub const PUBLISHED: u8 = 65;
// The tags from here on need `versions::POINTS`.
pub const HOLDS_POINT: u8 = 66;
pub const STAGED_POINT: u8 = 67;
pub const STAGED_REMOVAL: u8 = 68;
pub const STAGED_EDITS: u8 = 69;
// The tags from here on need `versions::MIGRATED_SCRIPT_TIME` or `versions::JOINED_COLLECTIONS`.
pub const IMAGE_SCRIPT_TIME: u8 = 70;
pub const MERGED_COLLECTIONS: u8 = 71;
pub const IMAGE_MERGED_COLLECTIONS: u8 = 72;
pub const DATABASE_BOUNDS: u8 = 73;
// The tags from here on need `versions::FIELD_DEADLINES`.
pub const EXPIRING_FIELD: u8 = 74;
pub const FIELD_EXPIRY_SUSPENDED: u8 = 75;
// The tags from here on need `versions::LOADS` or `versions::RECORDED_MERGES`.
pub const IDEMPOTENCE_WITH_LOADS: u8 = 76;
pub const GROUP_WITH_JUMPS: u8 = 77;
