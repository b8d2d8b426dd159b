//! Users, as the cluster stores them: which ones may log in, and what they may do.
//!
//! This module holds only the definitions. The meaning of a rule such as `+@stream` depends on the command
//! table of the node that enforces it, and changing a definition by rules is a matter of grammar, so neither
//! belongs in a replicated machine. A new definition replaces the old one as a whole and contains the
//! revision it is based on, so that concurrent changes never overwrite each other.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use rivermark_types::limits::{USER_BYTES_MAX, USERS_BYTES_MAX};
use rivermark_types::{DatabaseIndex, versions};

/// The user that a new connection is logged in as. It always exists. As long as the cluster stores no definition of it,
/// it has all permissions and the password from each node's configuration.
pub const DEFAULT_USER: &[u8] = b"default";

/// SHA-256 of a password. `Debug` does not show it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct PasswordHash(pub [u8; 32]);

impl fmt::Debug for PasswordHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PasswordHash(…)")
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Login {
    /// `on`.
    Enabled,
    /// `off`. Connections that are already logged in stay.
    #[default]
    Disabled,
}

/// The passwords with which a user can log in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Passwords {
    /// `nopass`: any password is accepted.
    NoPass,
    /// One of these, kept in the order they were given. If there are none, the user cannot log in.
    AnyOf(Vec<PasswordHash>),
}

impl Default for Passwords {
    fn default() -> Self {
        Self::AnyOf(Vec::new())
    }
}

/// `sanitize-payload` and `skip-sanitize-payload`. Stored only to be listed: RESTORE always checks its
/// payload.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum PayloadChecks {
    /// `sanitize-payload`.
    #[default]
    Full,
    /// `skip-sanitize-payload`.
    Skipped,
}

/// How a command may access the keys that match a pattern.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyAccess {
    /// `%R~`.
    Read,
    /// `%W~`.
    Write,
    /// `~`.
    ReadWrite,
}

/// A pattern of keys and the access it grants.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyPattern {
    pub access: KeyAccess,
    /// A glob pattern.
    pub pattern: Bytes,
}

/// A set of names, defined by patterns.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Patterns<T> {
    /// Every name.
    All,
    /// The names that match any of these, kept in the order they were given.
    Some(Vec<T>),
}

impl<T> Default for Patterns<T> {
    fn default() -> Self {
        Self::Some(Vec::new())
    }
}

/// Whether a rule grants or revokes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RuleAction {
    /// `+`.
    Allow,
    /// `-`.
    Deny,
}

/// One rule about commands: `+xadd`, `-@dangerous`, `+select|0`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommandRule {
    /// The sign.
    pub action: RuleAction,
    /// The text after the sign, in lower case.
    pub subject: Bytes,
}

/// The allowed commands: an initial set, and rules that are applied to it in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommandRules {
    /// `+@all` or `-@all`.
    pub initial: RuleAction,
    /// The rules after `initial`.
    pub rules: Vec<CommandRule>,
}

impl Default for CommandRules {
    fn default() -> Self {
        Self { initial: RuleAction::Deny, rules: Vec::new() }
    }
}

/// The databases that commands may use, as in Valkey 9.1.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Databases {
    /// `alldbs`.
    #[default]
    All,
    /// `db=0,1`, or `resetdbs` for none. Numbers that no database has here are kept to be listed.
    Only(BTreeSet<u32>),
}

impl Databases {
    pub fn contains(&self, database: DatabaseIndex) -> bool {
        match self {
            Self::All => true,
            Self::Only(numbers) => numbers.contains(&database.get().into()),
        }
    }
}

/// A set of permissions that belong together: a command may run if one selector allows both it and all its keys.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Selector {
    pub commands: CommandRules,
    pub keys: Patterns<KeyPattern>,
    /// Stored only to be listed: Sentinel's events, the only channels, are the same for every user.
    pub channels: Patterns<Bytes>,
    pub databases: Databases,
}

/// A user's definition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct User {
    pub login: Login,
    pub passwords: Passwords,
    /// Stored only to be listed.
    pub payload_checks: PayloadChecks,
    /// The permissions given directly, outside any `( … )`.
    pub root: Selector,
    /// Additional permissions, each written as `( … )`.
    pub selectors: Vec<Selector>,
}

impl User {
    /// The definition of `default` until it is changed: `on nopass ~* &* +@all`.
    pub fn initial_default() -> Self {
        let commands = CommandRules { initial: RuleAction::Allow, rules: Vec::new() };
        let root =
            Selector { commands, keys: Patterns::All, channels: Patterns::All, databases: Databases::All };
        Self { login: Login::Enabled, passwords: Passwords::NoPass, root, ..Self::default() }
    }

    /// The version that the cluster must have before it stores this definition.
    pub fn version(&self) -> u32 {
        let mut selectors = std::iter::once(&self.root).chain(&self.selectors);
        if selectors.all(|selector| selector.databases == Databases::All) {
            versions::FIRST
        } else {
            versions::DATABASE_RULES
        }
    }

    /// Whether the definition, together with this name, is small enough for the cluster to store.
    pub fn fits(&self, name: &[u8]) -> bool {
        self.bytes_with(name) <= USER_BYTES_MAX
    }

    fn bytes_with(&self, name: &[u8]) -> usize {
        name.len() + ITEM_BYTES + self.bytes()
    }

    /// Returns the approximate size in memory and in messages.
    fn bytes(&self) -> usize {
        let hashes = match &self.passwords {
            Passwords::NoPass => 0,
            Passwords::AnyOf(hashes) => hashes.len(),
        };
        let selectors = std::iter::once(&self.root).chain(&self.selectors);
        hashes * size_of::<PasswordHash>() + selectors.map(Selector::bytes).sum::<usize>()
    }
}

/// The overhead of a list item, in addition to its text.
const ITEM_BYTES: usize = 16;

impl Selector {
    fn bytes(&self) -> usize {
        let keys = match &self.keys {
            Patterns::All => 0,
            Patterns::Some(keys) => keys.iter().map(|key| key.pattern.len() + ITEM_BYTES).sum(),
        };
        let channels = match &self.channels {
            Patterns::All => 0,
            Patterns::Some(channels) => channels.iter().map(|channel| channel.len() + ITEM_BYTES).sum(),
        };
        let rules: usize = self.commands.rules.iter().map(|rule| rule.subject.len() + ITEM_BYTES).sum();
        let databases = match &self.databases {
            Databases::All => 0,
            Databases::Only(numbers) => numbers.len() * ITEM_BYTES,
        };
        keys + channels + rules + databases + 2 * ITEM_BYTES
    }
}

/// A user as the cluster stores it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UserRecord {
    pub user: User,
    /// The epoch that created the user. A user that is removed and created again counts as a different one.
    pub created: u64,
    /// The epoch of the latest change.
    pub revision: u64,
}

/// All users that have been defined and not removed.
///
/// Invariants ([`crate::invariants::check`]): `created ≤ revision ≤ version` for every record. Each record is
/// at most [`USER_BYTES_MAX`] in size, and all together at most [`USERS_BYTES_MAX`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Users {
    pub(crate) version: u64,
    pub(crate) records: BTreeMap<Bytes, Arc<UserRecord>>,
}

impl Users {
    /// Whether the stored user `default` lets in a client without a password. `None` if the nodes' configuration decides that.
    pub fn is_default_open(&self) -> Option<bool> {
        let user = &self.get(DEFAULT_USER)?.user;
        Some(user.login == Login::Enabled && user.passwords == Passwords::NoPass)
    }

    /// The epoch of the latest change to any user; zero if there was none. Within one cluster, equal versions
    /// mean equal users.
    pub fn version(&self) -> u64 {
        self.version
    }

    pub fn get(&self, name: &[u8]) -> Option<&UserRecord> {
        self.records.get(name).map(|record| &**record)
    }

    /// Lists all users, ordered by name.
    pub fn iter(&self) -> impl Iterator<Item = (&Bytes, &UserRecord)> {
        self.records.iter().map(|(name, record)| (name, &**record))
    }

    /// Disables the users that the first release cannot decode, and revokes all their permissions.
    pub(crate) fn without_newer_rules(&self) -> Self {
        let mut users = self.clone();
        for record in users.records.values_mut().filter(|record| record.user.version() > versions::FIRST) {
            Arc::make_mut(record).user = User::default();
        }
        users
    }

    /// Whether all size limits are met.
    pub(crate) fn fit(&self) -> bool {
        let all = || self.records.iter();
        all().all(|(name, record)| record.user.fits(name))
            && all().map(|(name, record)| record.user.bytes_with(name)).sum::<usize>() <= USERS_BYTES_MAX
    }
}
