//! The rules that can be part of a selector, including the root selector: commands, keys, channels and databases.

use std::collections::BTreeSet;

use bytes::Bytes;
use rivermark_cluster::users::{
    CommandRule, CommandRules, Databases, KeyAccess, KeyPattern, Patterns, RuleAction, Selector,
};
use rivermark_protocol::commands::{AclCategories, CommandSpec, table};

use crate::rule_fault::{RuleFault, has_blanks};

/// The commands that Valkey 9.1 has and Redis does not.
const VALKEY_COMMANDS: [&str; 15] = [
    "client|capa",
    "client|import-source",
    "cluster|cancelslotmigrations",
    "cluster|flushslot",
    "cluster|getslotmigrations",
    "cluster|migrateslots",
    "cluster|syncslots",
    "clusterscan",
    "commandlog",
    "commandlog|get",
    "commandlog|help",
    "commandlog|len",
    "commandlog|reset",
    "delifeq",
    "script|show",
];

pub(crate) fn apply(selector: &mut Selector, word: &[u8]) -> Result<(), RuleFault> {
    match word.to_ascii_lowercase().as_slice() {
        b"allkeys" | b"~*" => selector.keys = Patterns::All,
        b"resetkeys" => selector.keys = Patterns::default(),
        b"allchannels" | b"&*" => selector.channels = Patterns::All,
        b"resetchannels" => selector.channels = Patterns::default(),
        b"allcommands" | b"+@all" => reset_commands(selector, RuleAction::Allow),
        b"nocommands" | b"-@all" => reset_commands(selector, RuleAction::Deny),
        b"alldbs" => selector.databases = Databases::All,
        b"resetdbs" => selector.databases = Databases::Only(BTreeSet::new()),
        [b'd', b'b', b'=', numbers @ ..] => selector.databases = Databases::Only(databases(numbers)?),
        _ => match word {
            [b'~', pattern @ ..] => add_keys(selector, KeyAccess::ReadWrite, pattern)?,
            [b'%', rest @ ..] => {
                let Patterns::Some(_) = selector.keys else { return Err(RuleFault::AfterAllKeys) };
                let (access, pattern) = access_and_pattern(rest).ok_or(RuleFault::Syntax)?;
                add_keys(selector, access, pattern)?;
            }
            [b'&', pattern @ ..] => add_channels(selector, pattern)?,
            [b'+', subject @ ..] => add_rule(&mut selector.commands, RuleAction::Allow, subject)?,
            [b'-', subject @ ..] => add_rule(&mut selector.commands, RuleAction::Deny, subject)?,
            _ => return Err(RuleFault::Syntax),
        },
    }
    Ok(())
}

fn databases(numbers: &[u8]) -> Result<BTreeSet<u32>, RuleFault> {
    let database = |number: &[u8]| {
        let number: i64 =
            str::from_utf8(number).ok().and_then(|text| text.parse().ok()).ok_or(RuleFault::Syntax)?;
        i32::try_from(number)
            .ok()
            .and_then(|number| u32::try_from(number).ok())
            .ok_or(RuleFault::DatabaseOutOfRange)
    };
    numbers.split(|byte| *byte == b',').map(database).collect()
}

fn reset_commands(selector: &mut Selector, initial: RuleAction) {
    selector.commands = CommandRules { initial, rules: Vec::new() };
}

/// Parses the text after a `%`: `R`, `W` or both, each at most once, then `~` and the pattern.
fn access_and_pattern(text: &[u8]) -> Option<(KeyAccess, &[u8])> {
    let (marks, pattern) = text.split_at(text.iter().position(|byte| *byte == b'~')?);
    let access = match marks.to_ascii_uppercase().as_slice() {
        b"R" => KeyAccess::Read,
        b"W" => KeyAccess::Write,
        b"RW" | b"WR" => KeyAccess::ReadWrite,
        _ => return None,
    };
    Some((access, &pattern[1..]))
}

fn add_keys(selector: &mut Selector, access: KeyAccess, pattern: &[u8]) -> Result<(), RuleFault> {
    let Patterns::Some(keys) = &mut selector.keys else { return Err(RuleFault::AfterAllKeys) };
    if has_blanks(pattern) {
        return Err(RuleFault::Syntax);
    }
    match keys.iter_mut().find(|known| known.pattern == pattern) {
        Some(known) if known.access != access => known.access = KeyAccess::ReadWrite,
        Some(_) => {}
        None => keys.push(KeyPattern { access, pattern: Bytes::copy_from_slice(pattern) }),
    }
    Ok(())
}

fn add_channels(selector: &mut Selector, pattern: &[u8]) -> Result<(), RuleFault> {
    let Patterns::Some(channels) = &mut selector.channels else { return Err(RuleFault::AfterAllChannels) };
    if has_blanks(pattern) {
        return Err(RuleFault::Syntax);
    }
    if !channels.iter().any(|known| known == pattern) {
        channels.push(Bytes::copy_from_slice(pattern));
    }
    Ok(())
}

fn add_rule(commands: &mut CommandRules, action: RuleAction, subject: &[u8]) -> Result<(), RuleFault> {
    check_subject(action, subject)?;
    let subject = subject.to_ascii_lowercase();
    // Drop earlier rules about the same subject or a part of it, because the new rule overrides them.
    commands.rules.retain(|rule| !is_part_of(&rule.subject, &subject));
    commands.rules.push(CommandRule { action, subject: subject.into() });
    Ok(())
}

fn is_part_of(part: &[u8], whole: &[u8]) -> bool {
    part.strip_prefix(whole).is_some_and(|rest| rest.is_empty() || rest[0] == b'|')
}

fn check_subject(action: RuleAction, subject: &[u8]) -> Result<(), RuleFault> {
    match resolve(subject) {
        Ok(Subject::FirstArgument(..)) if action == RuleAction::Deny => Err(RuleFault::Unknown),
        // Listings separate rules with spaces and must parse again, so an argument can't contain whitespace.
        Ok(Subject::FirstArgument(_, argument)) if has_blanks(argument) => Err(RuleFault::Syntax),
        Ok(_) => Ok(()),
        // Only `+` rules can have a first argument, so these errors don't apply to `-` rules.
        Err(_) if action == RuleAction::Deny => Err(RuleFault::Unknown),
        Err(fault) => Err(fault),
    }
}

/// The subject of a rule about commands.
pub(crate) enum Subject<'a> {
    /// `@category`.
    Category(AclCategories),
    /// A command with all its subcommands, or a single subcommand.
    Command(KnownCommand),
    /// A command without subcommands, if this is its first argument.
    FirstArgument(KnownCommand, &'a [u8]),
}

/// A command that a rule names. `None` stands for a command of Redis that is not supported: rules written for
/// Redis name such commands too, and have no effect on them.
type KnownCommand = Option<&'static CommandSpec>;

pub(crate) fn resolve(subject: &[u8]) -> Result<Subject<'_>, RuleFault> {
    if let [b'@', category @ ..] = subject {
        return AclCategories::from_name(category).map(Subject::Category).ok_or(RuleFault::Unknown);
    }
    if let Some(command) = find_command(subject) {
        return Ok(Subject::Command(command));
    }
    let bar = subject.iter().rposition(|byte| *byte == b'|').ok_or(RuleFault::Unknown)?;
    let name = &subject[..bar];
    let argument = &subject[bar + 1..];
    let command = find_command(name).ok_or(RuleFault::Unknown)?;
    if name.contains(&b'|') {
        return Err(RuleFault::FirstArgumentOfSubcommand);
    }
    if argument.is_empty() {
        return Err(RuleFault::Syntax);
    }
    let is_container = command.is_some_and(|command| !command.subcommands.is_empty());
    if is_container || table::has_absent_subcommand(name) {
        return Err(RuleFault::Unknown);
    }
    Ok(Subject::FirstArgument(command, argument))
}

/// Finds a command or subcommand by its full name. Returns `None` if Redis, Valkey and their modules don't have it either.
fn find_command(name: &[u8]) -> Option<KnownCommand> {
    let is_valkey_command =
        || VALKEY_COMMANDS.iter().any(|known| known.as_bytes().eq_ignore_ascii_case(name));
    table::find_full(name).map(Some).or_else(|| {
        (table::is_absent(name) || is_valkey_command() || is_module_command(name)).then_some(None)
    })
}

/// Modules name their commands `module.command`. No list can have them all, and no command here has a dot.
fn is_module_command(name: &[u8]) -> bool {
    let is_word = |word: &[u8]| {
        !word.is_empty() && word.iter().all(|byte| byte.is_ascii_alphanumeric() || b"_-".contains(byte))
    };
    let command = name.split(|byte| *byte == b'|').next().unwrap_or_default();
    command.contains(&b'.') && name.split(|byte| b".|".contains(byte)).all(is_word)
}
