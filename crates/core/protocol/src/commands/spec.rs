//! A row of the command table: everything known about a command before its arguments are parsed.

use rivermark_commands::value::ValueType;
use rivermark_types::parse_integer;
use std::fmt;

use rivermark_types::DatabaseIndex;
use rivermark_types::limits::COMMAND_BYTES_MAX;

use super::args::Arguments;
pub(super) use super::flags::{AclCategories, CommandFlags};
use super::parsed::Parsed;
use crate::reply_error::ReplyError;
use crate::resp::Request;

/// The grammar of one command.
pub(super) type Parse = fn(Arguments<'_>) -> Result<Parsed, ReplyError>;

/// The chapter of the documentation to which a command belongs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CommandGroup {
    Stream,
    /// Values of one type.
    Value(ValueType),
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
    /// Shard channels, from the first argument to `last`. Cluster clients route by them as by keys, but any node serves them.
    Channels { last: isize },
    /// The first half of the arguments after the word STREAMS.
    Streams {
        /// The index from which clients should search for the word. The server itself reads the options
        /// from the first one on, because any of them may precede GROUP.
        from: usize,
    },
}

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
    /// What the command does to its last key, if that differs from the others (COPY, RENAME).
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
            parse,
        }
    }

    /// Sets the flags and the categories that follow from them.
    pub(super) const fn flags(mut self, flags: CommandFlags) -> Self {
        const IMPLIED: [(CommandFlags, AclCategories); 4] = [
            (CommandFlags::WRITE, AclCategories::WRITE),
            (CommandFlags::READONLY, AclCategories::READ),
            (CommandFlags::ADMIN, AclCategories::ADMIN.with(AclCategories::DANGEROUS)),
            (CommandFlags::BLOCKING, AclCategories::BLOCKING),
        ];
        self.flags = flags;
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
    pub fn keys_of(&self, request: &Request) -> Result<std::ops::Range<usize>, ReplyError> {
        let keys = match self.keys {
            KeySpec::None | KeySpec::Channels { .. } => 0..0,
            KeySpec::Counted { count } => {
                let keys = request.get(count).and_then(parse_integer).and_then(|it| usize::try_from(it).ok());
                count + 1
                    ..count
                        + 1
                        + keys
                            .filter(|keys| *keys < request.len() - count)
                            .ok_or(ReplyError::GetKeysInvalid)?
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
        Ok(keys)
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

    /// What the command does to the key at `index`, which must be in `keys`, the result of [`Self::keys_of`].
    pub fn access_to(
        &self,
        request: &Request,
        index: usize,
        keys: &std::ops::Range<usize>,
    ) -> &'static [&'static str] {
        let has = |option: &[u8]| request.iter().skip(3).any(|word| word.eq_ignore_ascii_case(option));
        match (self.name, self.destination_access) {
            (_, Some(access)) if index + 1 == keys.end => access,
            ("set", _) if has(b"get") => &["RW", "access", "update"],
            ("set", _) if has(b"ifeq") || has(b"ifne") => &["RW", "update"],
            ("set", _) => &["OW", "update"],
            ("delex", _) if request.len() > 2 => &["RW", "delete"],
            ("delex", _) => &["RM", "delete"],
            _ => self.key_access,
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
