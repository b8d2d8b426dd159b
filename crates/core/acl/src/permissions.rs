//! A user's permissions: the user's definition, compiled against the command table.
//!
//! Selectors are independent: a command may run if a single one of them allows the command, its databases and all its
//! keys or channels. Rules for commands that exist only in Redis or in a later release have no effect here.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use bytes::Bytes;
use rivermark_cluster::User;
use rivermark_cluster::users::{
    CommandRules, Databases, KeyAccess, KeyPattern, Patterns, RuleAction, Selector,
};
use rivermark_commands::Command;
use rivermark_protocol::commands::channels::{includes_events, is_for_events_only};
use rivermark_protocol::commands::parsed::{ConnectionCommand, Topic};
use rivermark_protocol::commands::scripts::commands_of_script;
use rivermark_protocol::commands::{AclCategories, CommandFlags, CommandGroup, CommandSpec, table};
use rivermark_protocol::{Parsed, ReplyError, Request};
use rivermark_types::DatabaseIndex;
use rivermark_types::glob::glob_matches;
use rivermark_types::limits::DATABASES;

use crate::name_set::NameSet;
use crate::selector_rules::{Subject, resolve};

/// Why a request may not run. The variants are ordered: if several selectors deny a request, the greatest
/// denial is reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Denial {
    /// No selector allows a database that the request uses.
    Database,
    /// No selector allows the command.
    Command,
    /// Selectors allow the command, but none of them allows the key at this index of the request.
    Key(usize),
    /// Likewise for a channel or a pattern.
    Channel(usize),
    /// The script may be called, but would send this command, which is not allowed on its keys.
    ScriptCommand(&'static str),
}

impl Denial {
    /// The reply to a request that was denied on arrival.
    pub fn reply(self, user: &Bytes, spec: &CommandSpec) -> ReplyError {
        match self {
            Self::Command => ReplyError::CommandForbidden(user.clone(), spec.name.into()),
            Self::ScriptCommand(name) => ReplyError::CommandForbidden(user.clone(), name.into()),
            Self::Key(_) => ReplyError::KeyForbidden,
            Self::Channel(_) => ReplyError::ChannelForbidden,
            Self::Database => ReplyError::DatabaseForbidden,
        }
    }
}

#[derive(Debug)]
pub struct Permissions {
    unrestricted: bool,
    selectors: Vec<CompiledSelector>,
}

#[derive(Debug)]
struct CompiledSelector {
    commands: AllowedCommands,
    /// First arguments, in lower case, with which a command may run that is not allowed in general.
    first_arguments: BTreeMap<&'static str, Vec<Bytes>>,
    keys: Patterns<KeyPattern>,
    channels: Patterns<Bytes>,
    databases: Databases,
}

#[derive(Debug)]
enum AllowedCommands {
    All,
    /// Full names, sorted.
    Only(Vec<&'static str>),
}

/// The keys on which a user may run one command, for checking many keys without a request for each.
#[derive(Debug, Default)]
pub struct AllowedKeys<'a> {
    is_all: bool,
    patterns: Vec<AllowedPattern<'a>>,
}

#[derive(Debug, PartialEq)]
struct AllowedPattern<'a> {
    pattern: &'a [u8],
    /// If set, the pattern applies only to these first arguments.
    only: Option<&'a [Bytes]>,
    databases: &'a Databases,
}

impl AllowedKeys<'_> {
    pub fn is_all(&self) -> bool {
        self.is_all
    }

    pub fn contains(&self, database: DatabaseIndex, key: &[u8]) -> bool {
        let is_listed = |only: &[Bytes]| only.iter().any(|one| one.eq_ignore_ascii_case(key));
        let allows = |allowed: &AllowedPattern<'_>| {
            allowed.databases.contains(database)
                && allowed.only.is_none_or(is_listed)
                && glob_matches(allowed.pattern, key)
        };
        self.is_all || self.patterns.iter().any(allows)
    }

    /// Whether a key is allowed in every database. For keys whose database is not known, such as those in logs.
    pub fn contains_in_every_database(&self, key: &[u8]) -> bool {
        every_database().all(|database| self.contains(database, key))
    }
}

impl Permissions {
    pub fn of(user: &User) -> Self {
        let selectors: Vec<_> =
            std::iter::once(&user.root).chain(&user.selectors).map(CompiledSelector::of).collect();
        let unrestricted = selectors.iter().any(CompiledSelector::allows_everything);
        Self { unrestricted, selectors }
    }

    /// Whether every command may run on every key, so that requests need not be checked.
    pub fn is_unrestricted(&self) -> bool {
        self.unrestricted
    }

    /// Like [`Self::is_unrestricted`], and for every channel too.
    pub fn allows_everything(&self) -> bool {
        self.selectors.iter().any(|it| it.allows_everything() && it.channels == Patterns::All)
    }

    /// Whether the user may add entries to every stream. Such a user may have any DEADLETTER written.
    pub fn may_add_to_every_stream(&self) -> bool {
        table::find(b"xadd").is_some_and(|add| self.keys_for(add).is_all())
    }

    /// Returns the keys that a command may use. For a command with at most one key. A command without keys is allowed for all keys
    /// or for none.
    pub fn keys_for(&self, spec: &CommandSpec) -> AllowedKeys<'_> {
        let mut allowed = AllowedKeys::default();
        let access = spec.key_access;
        for selector in &self.selectors {
            let only = (!selector.allows_always(spec))
                .then(|| selector.first_arguments.get(spec.name).map_or(&[][..], Vec::as_slice));
            let needs_databases = uses_current_database(spec) || spec.name == "xlimit|list";
            let databases = if needs_databases { &selector.databases } else { &Databases::All };
            match &selector.keys {
                Patterns::Some(patterns) if !access.is_empty() => {
                    let sufficient = patterns.iter().filter(|pattern| grants(pattern.access, access));
                    allowed.patterns.extend(sufficient.map(|pattern| AllowedPattern {
                        pattern: &pattern.pattern,
                        only,
                        databases,
                    }));
                }
                _ => allowed.patterns.push(AllowedPattern { pattern: b"*", only, databases }),
            }
        }
        allowed.is_all = allowed.patterns.contains(&AllowedPattern {
            pattern: b"*",
            only: None,
            databases: &Databases::All,
        });
        allowed
    }

    /// Checks whether a request may run. `spec` is the command it resolved to, and `database` the selected one.
    ///
    /// # Errors
    /// The reason why the request may not run.
    pub fn check(
        &self,
        spec: &CommandSpec,
        request: &Request,
        database: DatabaseIndex,
    ) -> Result<(), Denial> {
        if self.unrestricted && spec.group != CommandGroup::PubSub {
            return Ok(());
        }
        let mut reported = Denial::Database;
        for selector in &self.selectors {
            match selector.check(spec, request, database) {
                Ok(()) => return self.check_script(spec, request, database),
                Err(denial) => reported = reported.max(denial),
            }
        }
        Err(reported)
    }

    /// Whether the user may get the messages that clients publish for a subscription. Sentinel's events need no permission.
    pub fn may_receive(&self, topic: Topic, name: &[u8]) -> bool {
        self.selectors.iter().any(|selector| selector.allows_channel(topic, name))
    }

    fn check_script(
        &self,
        spec: &CommandSpec,
        request: &Request,
        database: DatabaseIndex,
    ) -> Result<(), Denial> {
        for (name, key) in commands_of_script(spec, request, database) {
            let sent = table::find(name.as_bytes()).expect("scripts send commands of the table");
            let allowed =
                self.check(sent, &Request::from_arguments([name.as_bytes(), key.name()]), key.database());
            allowed.map_err(
                |denial| if denial == Denial::Database { denial } else { Denial::ScriptCommand(name) },
            )?;
        }
        Ok(())
    }
}

impl CompiledSelector {
    fn of(selector: &Selector) -> Self {
        let (allowed, first_arguments) = replay(&selector.commands);
        let all = allowed.len() == every_command().count();
        let commands =
            if all { AllowedCommands::All } else { AllowedCommands::Only(allowed.into_iter().collect()) };
        let Selector { keys, channels, databases, .. } = selector.clone();
        Self { commands, first_arguments, keys, channels, databases }
    }

    /// Whether the user may use a channel or a pattern. As in Redis, a pattern must be the very same as one of the user's.
    fn allows_channel(&self, topic: Topic, name: &[u8]) -> bool {
        let Patterns::Some(patterns) = &self.channels else { return true };
        patterns.iter().any(|it| if topic == Topic::Pattern { it == name } else { glob_matches(it, name) })
    }

    /// Checks the channels of a request. A user without channels may still subscribe to a pattern such as `*`, as clients of
    /// Sentinel do, and then gets only its events.
    fn check_channels(
        &self,
        topic: Topic,
        mut indexes: Range<usize>,
        request: &Request,
    ) -> Result<(), Denial> {
        let has_no_channels = self.channels == Patterns::default();
        let is_allowed = |name: &[u8]| {
            self.allows_channel(topic, name)
                || is_for_events_only(topic, name)
                || has_no_channels && includes_events(topic, name)
        };
        let denied = indexes.find(|index| !is_allowed(request.get(*index).unwrap_or_default()));
        denied.map_or(Ok(()), |index| Err(Denial::Channel(index)))
    }

    fn allows_everything(&self) -> bool {
        matches!(
            (&self.commands, &self.keys, &self.databases),
            (AllowedCommands::All, Patterns::All, Databases::All)
        )
    }

    fn check(&self, spec: &CommandSpec, request: &Request, database: DatabaseIndex) -> Result<(), Denial> {
        if self.databases != Databases::All
            && !databases_used(spec, request, database).into_iter().all(|used| self.databases.contains(used))
        {
            return Err(Denial::Database);
        }
        // Every user may run the commands that open or close a connection.
        if !spec.flags.contains(CommandFlags::NO_AUTH) && !self.allows(spec, request) {
            return Err(Denial::Command);
        }
        if let Some((topic, indexes)) = spec.channels_of(request) {
            return self.check_channels(topic, indexes, request);
        }
        let Patterns::Some(patterns) = &self.keys else { return Ok(()) };
        match spec.name {
            "xdefault|set" | "xdefault|del" => return check_default_policy(patterns, spec, request),
            "xstandby|point" | "xstandby|read" => return check_selection(patterns, spec, request),
            "xstandby|stage" | "xstandby|commit" | "xlimit|set" if !patterns.iter().any(writes_all_keys) => {
                return Err(Denial::Key(spec.name_words()));
            }
            // Like RESTORE, they let the user state a dead letter's origin, which may be a stream of somebody else.
            "ximport|begin" | "ximport|set" | "ximport|write"
                if !table::find(b"restore").is_some_and(|it| self.allows_always(it)) =>
            {
                return Err(Denial::Command);
            }
            _ => {}
        }
        // If the keys cannot be found, the command will not run anyway, because its grammar rejects it.
        let Ok(keys) = spec.keys_of(request) else { return Ok(()) };
        let indirect = spec.indirect_key(request).map(|index| (index, spec.key_access));
        for (index, access) in keys.map(|index| (index, spec.access_to(request, index))).chain(indirect) {
            let key = request.get(index).unwrap_or_default();
            let allows =
                |pattern: &KeyPattern| grants(pattern.access, access) && glob_matches(&pattern.pattern, key);
            if !patterns.iter().any(allows) {
                return Err(Denial::Key(index));
            }
        }
        Ok(())
    }

    fn allows_always(&self, spec: &CommandSpec) -> bool {
        let AllowedCommands::Only(names) = &self.commands else { return true };
        names.binary_search(&spec.name).is_ok()
    }

    fn allows(&self, spec: &CommandSpec, request: &Request) -> bool {
        if self.allows_always(spec) {
            return true;
        }
        let given = request.get(1).unwrap_or_default();
        self.first_arguments.get(spec.name).is_some_and(|allowed| {
            request.len() > 1 && allowed.iter().any(|one| one.eq_ignore_ascii_case(given))
        })
    }
}

fn writes_all_keys(pattern: &KeyPattern) -> bool {
    pattern.access != KeyAccess::Read && pattern.pattern[..] == *b"*"
}

/// Checks a request that selects keys by patterns. The user must be able to read every key that the patterns behind the first
/// argument select. Without any, they select all.
fn check_selection(patterns: &[KeyPattern], spec: &CommandSpec, request: &Request) -> Result<(), Denial> {
    let may_read = |wanted: &[u8]| {
        let mut readable =
            patterns.iter().filter(|it| it.access != KeyAccess::Write).map(|it| &it.pattern[..]);
        readable.any(|allowed| {
            allowed == b"*" || allowed == wanted || NameSet::matching(wanted).is_within(allowed)
        })
    };
    let first = spec.name_words() + 1;
    let selected: Vec<&[u8]> = (first..).map_while(|index| request.get(index)).collect();
    let is_allowed = if selected.is_empty() { may_read(b"*") } else { selected.into_iter().all(may_read) };
    is_allowed.then_some(()).ok_or(Denial::Key(spec.name_words()))
}

/// Checks a request that sets a default policy. The user must be able to write every stream that the default would apply to, and
/// their dead-letter streams.
fn check_default_policy(
    patterns: &[KeyPattern],
    spec: &CommandSpec,
    request: &Request,
) -> Result<(), Denial> {
    let writable = || patterns.iter().filter(|it| it.access != KeyAccess::Read).map(|it| &it.pattern[..]);
    let pattern = request.get(spec.name_words()).unwrap_or_default();
    let streams = NameSet::matching(pattern);
    if !writable().any(|allowed| allowed == pattern || streams.is_within(allowed)) {
        return Err(Denial::Key(spec.name_words()));
    }
    let Some(index) = spec.indirect_key(request) else { return Ok(()) };
    let dead_letters = streams.dead_letters(request.get(index).unwrap_or_default());
    writable().any(|allowed| dead_letters.is_within(allowed)).then_some(()).ok_or(Denial::Key(index))
}

/// A request that cannot be parsed will not run, so it does not matter which other database it names.
fn databases_used(spec: &CommandSpec, request: &Request, current: DatabaseIndex) -> Vec<DatabaseIndex> {
    match spec.name {
        "flushall"
        | "cluster|countkeysinslot"
        | "cluster|getkeysinslot"
        | "xdefault|set"
        | "xdefault|del"
        | "xlimit|set"
        | "xlimit|list"
        | "xstandby|changes"
        | "xstandby|point"
        | "xstandby|read"
        | "xstandby|stage"
        | "xstandby|commit"
        | "xstandby|follow"
        | "xstandby|promote" => every_database().collect(),
        "select" | "copy" => match spec.parse(request, current) {
            Ok(Parsed::Connection(ConnectionCommand::Select(selected))) => vec![selected],
            Ok(Parsed::Command(Command::Copy(copy))) => vec![current, copy.to.database()],
            _ => Vec::new(),
        },
        _ => Vec::from_iter(uses_current_database(spec).then_some(current)),
    }
}

fn uses_current_database(spec: &CommandSpec) -> bool {
    let categories = [AclCategories::KEYSPACE, AclCategories::READ, AclCategories::WRITE];
    !spec.key_access.is_empty() && spec.group != CommandGroup::PubSub
        || categories.into_iter().any(|category| spec.categories.contains(category))
}

fn every_database() -> impl Iterator<Item = DatabaseIndex> {
    (0..DATABASES).filter_map(DatabaseIndex::new)
}

/// Whether a pattern's access is sufficient for what a command does to the key, as described by its key
/// specification. A command that only checks whether a key exists, or how long it is, needs neither kind of access.
fn grants(pattern: KeyAccess, access: &[&str]) -> bool {
    let reads = access.contains(&"access");
    let writes = ["insert", "delete", "update"].iter().any(|word| access.contains(word));
    match pattern {
        KeyAccess::ReadWrite => true,
        KeyAccess::Read => !writes,
        KeyAccess::Write => !reads,
    }
}

type FirstArguments = BTreeMap<&'static str, Vec<Bytes>>;

/// Applies all rules in order and returns the commands that are allowed in the end.
fn replay(commands: &CommandRules) -> (BTreeSet<&'static str>, FirstArguments) {
    let mut allowed = BTreeSet::new();
    let mut first_arguments = FirstArguments::new();
    if commands.initial == RuleAction::Allow {
        allowed.extend(every_command().map(|spec| spec.name));
    }
    for rule in &commands.rules {
        match resolve(&rule.subject) {
            Ok(Subject::Category(category)) => {
                for spec in every_command().filter(|spec| spec.categories.contains(category)) {
                    set(&mut allowed, &mut first_arguments, spec, rule.action);
                }
            }
            Ok(Subject::Command(Some(spec))) => set(&mut allowed, &mut first_arguments, spec, rule.action),
            Ok(Subject::FirstArgument(Some(spec), _)) => {
                let argument = rule.subject.slice(spec.name.len() + 1..);
                first_arguments.entry(spec.name).or_default().push(argument);
            }
            Ok(Subject::Command(None) | Subject::FirstArgument(None, _)) | Err(_) => {}
        }
    }
    (allowed, first_arguments)
}

/// Applies a rule to a command. For a container, this includes all its subcommands.
fn set(
    allowed: &mut BTreeSet<&'static str>,
    first_arguments: &mut FirstArguments,
    spec: &'static CommandSpec,
    action: RuleAction,
) {
    first_arguments.remove(spec.name);
    for spec in std::iter::once(spec).chain(spec.subcommands) {
        match action {
            RuleAction::Allow => allowed.insert(spec.name),
            RuleAction::Deny => allowed.remove(spec.name),
        };
    }
}

/// Lists every command and subcommand.
fn every_command() -> impl Iterator<Item = &'static CommandSpec> {
    table::all().flat_map(|spec| std::iter::once(spec).chain(spec.subcommands))
}
