//! A row of the command table: everything known about a command before its arguments are parsed.

use std::fmt;
use std::iter::{Chain, StepBy};
use std::ops::Range;

use rivermark_commands::value::ValueType;
use rivermark_types::limits::COMMAND_BYTES_MAX;
use rivermark_types::{DatabaseIndex, parse_integer};

use crate::commands::args::Arguments;
pub(super) use crate::commands::flags::{AclCategories, CommandFlags};
use crate::commands::parsed::{Parsed, Topic};
use crate::reply_error::ReplyError;
use crate::resp::Request;

/// Parameters of CONFIG SET whose value is secret.
const SECRET_PARAMETERS: [&[u8]; 4] =
    [b"requirepass", b"masterauth", b"tls-key-file-pass", b"cluster-secret"];

/// The grammar of one command.
pub(super) type Parse = fn(Arguments<'_>) -> Result<Parsed, ReplyError>;

/// The chapter of the documentation to which a command belongs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CommandGroup {
    Stream,
    /// Values of one type.
    Value(ValueType),
    Bitmap,
    HyperLogLog,
    Scripting,
    /// Keys of any type.
    Generic,
    Connection,
    /// MULTI and related commands.
    Transactions,
    /// Channels and their subscribers.
    PubSub,
    /// The node.
    Server,
    Cluster,
    Sentinel,
}

impl CommandGroup {
    /// The name in COMMAND DOCS.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Stream => "stream",
            Self::Value(ValueType::SortedSet) => "sorted-set",
            Self::Value(kind) => kind.name(),
            Self::Bitmap => "bitmap",
            Self::HyperLogLog => "hyperloglog",
            Self::Scripting => "scripting",
            Self::Generic => "generic",
            Self::Connection => "connection",
            Self::Transactions => "transactions",
            Self::PubSub => "pubsub",
            Self::Server => "server",
            Self::Cluster => "cluster",
            Self::Sentinel => "sentinel",
        }
    }
}

/// The positions of a command's keys among its arguments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeySpec {
    /// The command has no keys.
    None,
    /// Every argument from `first` to `last`. A negative `last` counts from the end, where -1 is the last argument.
    Range { first: usize, last: isize },
    /// As many arguments as the one at `count` says, directly behind it.
    Counted { count: usize },
    /// A destination, and then the sources: all other arguments, or as many as the second one says.
    Stored { is_counted: bool },
    /// An operator, a destination, and then the sources.
    StoredAfterOperator,
    /// Every other argument, from the first on.
    Pairs,
    /// The first argument of each pair, for as many pairs as the first argument says.
    CountedPairs,
    /// Shard channels, from the first argument to `last`. Cluster clients route by them as by keys, but any node serves them.
    Channels { last: isize },
    /// The first half of the arguments after the word STREAMS.
    Streams {
        /// The index from which clients should search for the word. The server itself reads the options
        /// from the first one on, because any of them may precede GROUP.
        from: usize,
    },
}

/// Which requests of a command enter the audit log when a Redis client sends them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Audit {
    Never,
    Always,
    /// Those whose first argument is this word.
    With(&'static str),
}

/// The indexes of a request's keys, in order.
pub type KeyIndexes = Chain<std::option::IntoIter<usize>, StepBy<Range<usize>>>;

/// One command or subcommand.
pub struct CommandSpec {
    /// In lower case. A subcommand's name includes its container: `xgroup|create`.
    pub name: &'static str,
    /// The number of words in a request, including the name. `-n` means at least `n`.
    pub arity: i32,
    pub flags: CommandFlags,
    pub categories: AclCategories,
    pub keys: KeySpec,
    /// What the command does to its keys, in the terms of COMMAND's key specifications.
    pub key_access: &'static [&'static str],
    /// What the command does to its last key, or to the first of [`KeySpec::Stored`], if that differs from the others.
    pub destination_access: Option<&'static [&'static str]>,
    pub group: CommandGroup,
    /// The version of Redis that introduced the command.
    pub since: &'static str,
    /// One sentence that says what the command does.
    pub summary: &'static str,
    pub complexity: &'static str,
    /// Hints for cluster clients and proxies. They are those of Redis, except that a command without keys has a
    /// request policy only if each node answers it for itself. Any node answers for all keys and users, so a client
    /// that asked several nodes about them would count everything several times.
    pub tips: &'static [&'static str],
    pub subcommands: &'static [CommandSpec],
    pub audit: Audit,
    parse: Parse,
}

impl CommandSpec {
    pub(super) const fn new(name: &'static str, arity: i32, group: CommandGroup, parse: Parse) -> Self {
        Self {
            name,
            arity,
            flags: CommandFlags::NONE,
            categories: AclCategories::SLOW,
            keys: KeySpec::None,
            key_access: &[],
            destination_access: None,
            group,
            since: "1.0.0",
            summary: "",
            complexity: "O(1)",
            tips: &[],
            subcommands: &[],
            audit: Audit::Never,
            parse,
        }
    }

    /// Sets the flags and what follows from them: the categories, and that an administrative command is audited.
    pub(super) const fn flags(mut self, flags: CommandFlags) -> Self {
        const IMPLIED: [(CommandFlags, AclCategories); 4] = [
            (CommandFlags::WRITE, AclCategories::WRITE),
            (CommandFlags::READONLY, AclCategories::READ),
            (CommandFlags::ADMIN, AclCategories::ADMIN.with(AclCategories::DANGEROUS)),
            (CommandFlags::BLOCKING, AclCategories::BLOCKING),
        ];
        self.flags = flags;
        self.audit = if flags.contains(CommandFlags::ADMIN) { Audit::Always } else { Audit::Never };
        self.categories =
            if flags.contains(CommandFlags::FAST) { AclCategories::FAST } else { AclCategories::SLOW };
        let mut index = 0;
        while index < IMPLIED.len() {
            if flags.contains(IMPLIED[index].0) {
                self.categories = self.categories.with(IMPLIED[index].1);
            }
            index += 1;
        }
        self
    }

    /// Adds categories. Must be called after [`Self::flags`].
    pub(super) const fn also(mut self, categories: AclCategories) -> Self {
        self.categories = self.categories.with(categories);
        self
    }

    /// Overrides the rule that exactly the administrative commands are audited. Must be called after [`Self::flags`].
    pub(super) const fn audit(mut self, audit: Audit) -> Self {
        self.audit = audit;
        self
    }

    pub(super) const fn keys(mut self, first: usize, last: isize, access: &'static [&'static str]) -> Self {
        self.keys = KeySpec::Range { first, last };
        self.key_access = access;
        self
    }

    /// Sets what the command does to its last key. Must be called after [`Self::keys`].
    pub(super) const fn destination(mut self, access: &'static [&'static str]) -> Self {
        self.destination_access = Some(access);
        self
    }

    pub(super) const fn key_spec(mut self, keys: KeySpec, access: &'static [&'static str]) -> Self {
        self.keys = keys;
        self.key_access = access;
        self
    }

    pub(super) const fn stream_keys(mut self, from: usize, access: &'static [&'static str]) -> Self {
        self.keys = KeySpec::Streams { from };
        self.key_access = access;
        self
    }

    pub(super) const fn doc(
        mut self,
        since: &'static str,
        complexity: &'static str,
        summary: &'static str,
    ) -> Self {
        self.since = since;
        self.complexity = complexity;
        self.summary = summary;
        self
    }

    pub(super) const fn tips(mut self, tips: &'static [&'static str]) -> Self {
        self.tips = tips;
        self
    }

    pub(super) const fn subcommands(mut self, subcommands: &'static [CommandSpec]) -> Self {
        self.subcommands = subcommands;
        self
    }

    pub fn is_write(&self) -> bool {
        self.flags.contains(CommandFlags::WRITE)
    }

    /// Whether a request of this command enters the audit log. The console's changes are all logged.
    pub fn is_audited(&self, request: &Request) -> bool {
        match self.audit {
            Audit::Never => false,
            Audit::Always => true,
            Audit::With(word) => request
                .get(self.name_words())
                .is_some_and(|first| first.eq_ignore_ascii_case(word.as_bytes())),
        }
    }

    /// The last word of the name, such as `create` for `xgroup|create`.
    pub fn own_name(&self) -> &'static str {
        self.name.rsplit_once('|').map_or(self.name, |(_, own)| own)
    }

    /// The number of words in a request that make up the name.
    pub fn name_words(&self) -> usize {
        if self.name.contains('|') { 2 } else { 1 }
    }

    /// Whether the command accepts a request with this number of arguments, including the name.
    pub fn accepts_arity(&self, arguments: usize) -> bool {
        let min = self.arity.unsigned_abs() as usize;
        if self.arity < 0 { arguments >= min } else { arguments == min }
    }

    /// Applies the grammar. The request must have resolved to this command.
    ///
    /// # Errors
    /// The error to send to the client if the arguments don't match the grammar.
    pub fn parse(&self, request: &Request, database: DatabaseIndex) -> Result<Parsed, ReplyError> {
        // A replicated command must fit into a log entry, and a request to another node into a message.
        // Neither encoding is ever larger than the sum compared here.
        const FIXED_BYTES: usize = 1024;
        let is_large = request.bytes_bound() + FIXED_BYTES > COMMAND_BYTES_MAX;
        if is_large && self.is_write() {
            let entry = self.name == "xadd";
            return Err(if entry { ReplyError::EntryTooLarge } else { ReplyError::CommandTooLarge });
        }
        match (self.parse)(Arguments::new(self.name, request, self.name_words(), database))? {
            reply @ Parsed::Reply(_) => Ok(reply),
            _ if is_large => Err(ReplyError::CommandTooLarge),
            parsed => Ok(parsed),
        }
    }

    /// Returns the indexes of the arguments that are keys.
    ///
    /// # Errors
    /// The keys cannot be found, as in XREAD without STREAMS or with fewer ids than keys.
    pub fn keys_of(&self, request: &Request) -> Result<KeyIndexes, ReplyError> {
        let counted = |at: usize| {
            let count = request.get(at).and_then(parse_integer).and_then(|it| usize::try_from(it).ok());
            let count =
                count.filter(|count| *count < request.len() - at).ok_or(ReplyError::GetKeysInvalid)?;
            Ok::<_, ReplyError>(at + 1..at + 1 + count)
        };
        let keys = match self.keys {
            KeySpec::None | KeySpec::Channels { .. } => 0..0,
            KeySpec::Counted { count } => counted(count)?,
            KeySpec::Stored { is_counted: true } => counted(2)?,
            KeySpec::Stored { is_counted: false } => 2..request.len(),
            KeySpec::StoredAfterOperator => 2..request.len(),
            KeySpec::Pairs => 1..request.len(),
            KeySpec::CountedPairs => {
                let end = 2 + 2 * counted(1)?.len();
                if end > request.len() {
                    return Err(ReplyError::GetKeysInvalid);
                }
                2..end
            }
            KeySpec::Range { first, last } => {
                let last =
                    if last < 0 { request.len().saturating_add_signed(last) } else { last.unsigned_abs() };
                first..last.saturating_add(1).min(request.len())
            }
            KeySpec::Streams { .. } => {
                let words = super::streams::options::keys_position::find(request, self.name_words())
                    .ok_or(ReplyError::GetKeysInvalid)?;
                let left = request.len() - words;
                if left == 0 || !left.is_multiple_of(2) {
                    return Err(ReplyError::GetKeysInvalid);
                }
                words..words + left / 2
            }
        };
        let destination = matches!(self.keys, KeySpec::Stored { .. }).then_some(1);
        Ok(destination.into_iter().chain(
            keys.step_by(if matches!(self.keys, KeySpec::Pairs | KeySpec::CountedPairs) { 2 } else { 1 }),
        ))
    }

    /// Finds a subcommand by its name, ignoring case.
    pub fn subcommand(&self, name: &[u8]) -> Option<&'static CommandSpec> {
        self.subcommands.iter().find(|spec| spec.own_name().as_bytes().eq_ignore_ascii_case(name))
    }

    /// The indexes of the channels or patterns that a request publishes or subscribes to.
    pub fn channels_of(&self, request: &Request) -> Option<(Topic, Range<usize>)> {
        match self.name {
            "publish" => Some((Topic::Channel, 1..2)),
            "spublish" => Some((Topic::ShardChannel, 1..2)),
            "subscribe" => Some((Topic::Channel, 1..request.len())),
            "psubscribe" => Some((Topic::Pattern, 1..request.len())),
            "ssubscribe" => Some((Topic::ShardChannel, 1..request.len())),
            _ => None,
        }
    }
}

impl CommandSpec {
    /// The index of a key that the request has the server write to later. The user needs the permission to, but it is not among
    /// the command's keys, because cluster clients refuse keys of two slots.
    pub fn indirect_key(&self, request: &Request) -> Option<usize> {
        match self.name {
            "xgroup|setpolicy" => super::streams::options::policy::dead_letter_position(request, 4),
            "xdefault|set" => super::streams::options::policy::dead_letter_position(request, 3),
            "ximport|set" => {
                (request.len() > 6 && request.get(3)?.eq_ignore_ascii_case(b"ORIGINS")).then_some(6)
            }
            _ => None,
        }
    }

    /// What the command does to the key at `index`, which must come from [`Self::keys_of`].
    pub fn access_to(&self, request: &Request, index: usize) -> &'static [&'static str] {
        let destination = match self.keys {
            KeySpec::Range { last, .. } => last.unsigned_abs(),
            KeySpec::StoredAfterOperator => 2,
            _ => 1,
        };
        let has = |option: &[u8]| request.iter().skip(3).any(|word| word.eq_ignore_ascii_case(option));
        match (self.name, self.destination_access) {
            (_, Some(access)) if index == destination => access,
            ("bitfield", _)
                if request.iter().skip(2).step_by(3).all(|word| word.eq_ignore_ascii_case(b"get")) =>
            {
                &["RO", "access"]
            }
            ("bitfield", _) => &["RW", "access", "update"],
            ("set", _) if has(b"get") => &["RW", "access", "update"],
            ("set", _) if has(b"ifeq") || has(b"ifne") || has(b"ifdeq") || has(b"ifdne") => &["RW", "update"],
            ("set", _) => &["OW", "update"],
            ("delex", _) if request.len() > 2 => &["RW", "delete"],
            ("delex", _) => &["RM", "delete"],
            _ => self.key_access,
        }
    }
}

/// Identifies secret arguments, which the slow log and MONITOR leave out.
impl CommandSpec {
    /// Whether the argument at `index` is secret, in a request of this command.
    pub fn is_secret(&self, request: &Request, index: usize) -> bool {
        let before = |back: usize| index.checked_sub(back).and_then(|at| request.get(at)).unwrap_or_default();
        match self.name {
            "auth" => index > 0,
            "hello" => [1, 2].into_iter().any(|back| before(back).eq_ignore_ascii_case(b"auth")),
            "config|set" => {
                // Parameter names are at even indexes, starting at 2. Each value follows its name.
                index >= 3
                    && index % 2 == 1
                    && SECRET_PARAMETERS.iter().any(|name| before(1).eq_ignore_ascii_case(name))
            }
            // Names and rules are treated alike, because a rule may contain a password.
            "acl|setuser" => index >= 2,
            _ => false,
        }
    }
}

impl fmt::Debug for CommandSpec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("CommandSpec").field(&self.name).finish()
    }
}

impl PartialEq for CommandSpec {
    /// Names are unique, so rows with the same name are the same row.
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name
    }
}

impl Eq for CommandSpec {}
