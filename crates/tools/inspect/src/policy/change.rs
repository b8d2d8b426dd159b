//! A change to policies or dead letters, its encoding as a URL, and the commands that make it.

use std::collections::BTreeSet;

use rivermark_commands::policy::StreamPolicy;
use serde::{Deserialize, Serialize};

use super::dead_letters::DeadLetter;
use super::option::{Options, PolicyOption};
use super::report::{PolicyReport, PolicyTarget};
use super::value::parse_pause;
use crate::parameters::{Parameters, link};
use crate::permissions::Failure;
use crate::text::{Id, Text};

pub const REDRIVE_COUNT_DEFAULT: usize = 100;
/// The most dead letters in one request, so that it does not time out.
pub const REDRIVE_COUNT_MAX: usize = 1000;
/// Only XGROUP CREATE makes an empty stream without using up an id.
const TEMPORARY_GROUP: &str = "rivermark-create";

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PolicyChange {
    /// Changes the named options. With a group, those of its stream may be among them.
    Set {
        target: PolicyTarget,
        options: Options,
        create: Option<Creation>,
    },
    Remove {
        target: PolicyTarget,
    },
    /// Zero resumes the group.
    Pause {
        target: PolicyTarget,
        ms: u64,
    },
    Redrive {
        target: PolicyTarget,
        count: usize,
    },
    /// Acts on dead letters, by their ids in the dead-letter stream.
    Chosen {
        target: PolicyTarget,
        action: DeadLetterAction,
        ids: Vec<Id>,
    },
    /// Replaces the pattern's whole default.
    SetDefault {
        pattern: Text,
        options: Options,
    },
    RemoveDefault {
        pattern: Text,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeadLetterAction {
    Redrive,
    Discard,
}

impl DeadLetterAction {
    /// One for each stream that holds some of these dead letters.
    pub fn commands(self, target: &PolicyTarget, letters: &[DeadLetter]) -> Vec<Vec<Text>> {
        let command = |stream: &Text| {
            let held = letters.iter().filter(|letter| letter.stream == *stream);
            let ids: Vec<Text> = held.map(|letter| Text::of(letter.id.to_string())).collect();
            let count = Text::of(ids.len().to_string());
            let head = match self {
                Self::Redrive => of_group(
                    "REDRIVE",
                    target,
                    [
                        Text::of("COUNT"),
                        count.clone(),
                        Text::of("FROM"),
                        stream.clone(),
                        Text::of("IDS"),
                        count,
                    ],
                ),
                Self::Discard => vec![Text::of("XDEL"), stream.clone()],
            };
            [head, ids].concat()
        };
        letters
            .iter()
            .map(|letter| &letter.stream)
            .collect::<BTreeSet<_>>()
            .into_iter()
            .map(command)
            .collect()
    }
}

/// Which entries a group gets if it has to be created.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Creation {
    AllEntries,
    OnlyNew,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PolicyChangeResult {
    /// The commands that ran.
    pub commands: Vec<Vec<Text>>,
    /// How many dead letters a redrive sent back.
    pub redriven: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub discarded: Option<u64>,
}

impl PolicyChange {
    /// `route` is the path after `/v1/`.
    ///
    /// # Errors
    /// There is no such route, or a parameter is missing, unknown or has an invalid value.
    pub fn parse(route: &str, given: &Parameters) -> Result<Self, Failure> {
        let only = |own: &[&str], has_options: bool| {
            let options = PolicyOption::all().filter(|_| has_options).map(PolicyOption::name);
            given.only(&[own, &options.collect::<Vec<_>>()].concat())
        };
        let pattern = || given.text("pattern").ok_or_else(|| "missing parameter `pattern`".to_owned());
        Ok(match route {
            "policy/set" => {
                only(&["stream", "db", "group", "create", "only-new"], true)?;
                let creation = if given.flag("only-new")? { Creation::OnlyNew } else { Creation::AllEntries };
                let create = given.flag("create")?.then_some(creation);
                Self::Set { target: PolicyTarget::among(given)?, options: Options::parse(given)?, create }
            }
            "policy/remove" => Self::Remove { target: PolicyTarget::parse(given)? },
            "policy/pause" => {
                only(&["stream", "db", "group", "for"], false)?;
                let typed =
                    given.word("for").ok_or_else(|| "missing parameter `for`, as in for=10m".to_owned())?;
                Self::Pause { target: PolicyTarget::among_with_group(given)?, ms: parse_pause(&typed)? }
            }
            "dead-letters/discard" => Self::chosen(DeadLetterAction::Discard, given)?,
            "dead-letters/redrive" if given.text("id").is_some() => {
                Self::chosen(DeadLetterAction::Redrive, given)?
            }
            "dead-letters/redrive" => {
                only(&["stream", "db", "group", "count"], false)?;
                let count = given.number("count", 1..=REDRIVE_COUNT_MAX)?.unwrap_or(REDRIVE_COUNT_DEFAULT);
                Self::Redrive { target: PolicyTarget::among_with_group(given)?, count }
            }
            "default-policies/set" => {
                only(&["pattern"], true)?;
                Self::SetDefault { pattern: pattern()?, options: Options::parse(given)? }
            }
            "default-policies/remove" => {
                only(&["pattern"], false)?;
                Self::RemoveDefault { pattern: pattern()? }
            }
            _ => return Err(Failure::Missing(format!("there is no route /v1/{route} for POST"))),
        })
    }

    fn chosen(action: DeadLetterAction, given: &Parameters) -> Result<Self, String> {
        given.only(&["stream", "db", "group", "id"])?;
        let ids = given.ids()?;
        if !(1..=REDRIVE_COUNT_MAX).contains(&ids.len()) {
            return Err(format!("name 1 to {REDRIVE_COUNT_MAX} dead letters, as in id=1770000000000-0"));
        }
        Ok(Self::Chosen { target: PolicyTarget::among_with_group(given)?, action, ids })
    }

    /// The route and the query string.
    pub fn path(&self) -> String {
        let of_pattern = |pattern| Parameters::default().with("pattern", pattern);
        let (route, parameters) = match self {
            Self::Set { target, options, create } => {
                let flags = Parameters::default()
                    .with("create", create.is_some().to_string())
                    .with("only-new", (*create == Some(Creation::OnlyNew)).to_string());
                ("policy/set", target.parameters().and(flags).and(options.parameters()))
            }
            Self::Remove { target } => ("policy/remove", target.parameters()),
            Self::Pause { target, ms } => {
                ("policy/pause", target.parameters().with("for", format!("{ms}ms")))
            }
            Self::Redrive { target, count } => {
                ("dead-letters/redrive", target.parameters().with("count", count.to_string()))
            }
            Self::Chosen { target, action, ids } => (
                if *action == DeadLetterAction::Redrive {
                    "dead-letters/redrive"
                } else {
                    "dead-letters/discard"
                },
                target.parameters().with_all("id", ids.iter().map(Id::to_string)),
            ),
            Self::SetDefault { pattern, options } => {
                ("default-policies/set", of_pattern(pattern).and(options.parameters()))
            }
            Self::RemoveDefault { pattern } => ("default-policies/remove", of_pattern(pattern)),
        };
        link(&format!("/v1/{route}"), &parameters)
    }

    /// `None` for a default policy.
    pub fn target(&self) -> Option<&PolicyTarget> {
        match self {
            Self::Set { target, .. }
            | Self::Remove { target }
            | Self::Pause { target, .. }
            | Self::Chosen { target, .. }
            | Self::Redrive { target, .. } => Some(target),
            Self::SetDefault { .. } | Self::RemoveDefault { .. } => None,
        }
    }

    /// The commands that make the change, in order. `current` is the report of the target, if that exists. Those for chosen dead
    /// letters come from [`DeadLetterAction::commands`].
    ///
    /// # Errors
    /// The shard would reject one of them, possibly after the others have run.
    pub fn commands(&self, current: Option<&PolicyReport>) -> Result<Vec<Vec<Text>>, String> {
        let words = |words: &[&str]| words.iter().map(Text::of).collect::<Vec<_>>();
        Ok(vec![match self {
            Self::Set { target, options, create } => return set(target, options, *create, current),
            Self::Remove { target } if target.group.is_some() => {
                of_group("SETPOLICY", target, words(&["ACKWAIT", "0"]))
            }
            Self::Remove { target } => {
                // A cluster that is being upgraded refuses the options that its report does not have.
                let known = current.map_or_else(
                    || Options::of_stream(&StreamPolicy::default()),
                    |report| report.options.clone(),
                );
                of_stream(
                    target,
                    &Options(known.0.into_keys().map(|option| (option, option.off())).collect()),
                )
            }
            Self::Pause { target, ms } => {
                if current.and_then(PolicyReport::group_options).is_none() {
                    return Err(
                        "only a group with a policy can be paused or resumed: set `ackwait` first".to_owned()
                    );
                }
                of_group("SETPOLICY", target, words(&["PAUSE", &ms.to_string()]))
            }
            Self::Redrive { target, count } => {
                current.map(PolicyReport::dead_letter_streams).transpose()?;
                of_group("REDRIVE", target, words(&["COUNT", &count.to_string()]))
            }
            Self::Chosen { .. } => return Ok(Vec::new()),
            Self::SetDefault { pattern, options } => set_default(pattern, options)?,
            Self::RemoveDefault { pattern } => [words(&["XDEFAULT", "DEL"]), vec![pattern.clone()]].concat(),
        }])
    }
}

fn set(
    target: &PolicyTarget,
    options: &Options,
    create: Option<Creation>,
    current: Option<&PolicyReport>,
) -> Result<Vec<Vec<Text>>, String> {
    let group = options.only(PolicyOption::OF_GROUP);
    let stream = options.only(PolicyOption::OF_STREAM);
    if options.0.is_empty() {
        return Err("name at least one option, such as `ackwait` or `retain-age`".to_owned());
    }
    let mut commands =
        create.filter(|_| current.is_none()).map(|how| creating(target, how)).unwrap_or_default();
    if let Some((option, _)) = group.0.first_key_value() {
        if target.group.is_none() {
            return Err(format!("`{}` is an option of a group: name the group", option.name()));
        }
        let before = current.and_then(PolicyReport::group_options);
        if before.is_some()
            && group.0.contains_key(&PolicyOption::AckWait)
            && !group.is_on(PolicyOption::AckWait)
        {
            return Err("`ackwait` cannot be switched off by itself: remove the policy instead".to_owned());
        }
        let after = before.cloned().unwrap_or_default().and(&group);
        check_group(&after)?;
        if after.dead_letter() == Some(&target.stream) {
            return Err(format!("`deadletter` must be another stream, such as `{}:dead`", target.stream));
        }
        commands.push(of_group("SETPOLICY", target, group.arguments()));
    }
    if !stream.0.is_empty() {
        commands.push(of_stream(target, &stream));
    }
    Ok(commands)
}

pub(super) fn creating(target: &PolicyTarget, how: Creation) -> Vec<Vec<Text>> {
    let rest = [if how == Creation::OnlyNew { "$" } else { "0" }, "MKSTREAM"].map(Text::of);
    if target.group.is_some() {
        return vec![of_group("CREATE", target, rest)];
    }
    let temporary = PolicyTarget { group: Some(Text::of(TEMPORARY_GROUP)), ..target.clone() };
    vec![of_group("CREATE", &temporary, rest), of_group("DESTROY", &temporary, [])]
}

fn set_default(pattern: &Text, options: &Options) -> Result<Vec<Text>, String> {
    if pattern.0.is_empty() {
        return Err("enter a pattern, such as `jobs:*`".to_owned());
    }
    // A default begins with everything off, except its backoff.
    let is_needed = |option: &PolicyOption| *option == PolicyOption::Backoff || options.is_on(*option);
    let options = options.only(&PolicyOption::all().filter(is_needed).collect::<Vec<_>>());
    if options.0.is_empty() {
        return Err("switch at least one option on, such as `ackwait` or `retain-age`".to_owned());
    }
    if !options.only(PolicyOption::OF_GROUP).0.is_empty() {
        check_group(&options)?;
    }
    Ok([Text::of("XDEFAULT"), Text::of("SET"), pattern.clone()]
        .into_iter()
        .chain(options.arguments())
        .collect())
}

fn check_group(policy: &Options) -> Result<(), String> {
    if !policy.is_on(PolicyOption::AckWait) {
        return Err(
            "the policy of a group needs `ackwait`: how long a consumer has to ack, such as 30s".to_owned()
        );
    }
    if policy.is_on(PolicyOption::MaxDeliver) && policy.dead_letter().is_none() {
        return Err("`maxdeliver` needs `deadletter`: the stream for dead letters".to_owned());
    }
    Ok(())
}

fn of_group(subcommand: &str, target: &PolicyTarget, rest: impl IntoIterator<Item = Text>) -> Vec<Text> {
    let head = [Text::of("XGROUP"), Text::of(subcommand), target.stream.clone()];
    head.into_iter().chain(target.group.clone()).chain(rest).collect()
}

pub(super) fn of_stream(target: &PolicyTarget, options: &Options) -> Vec<Text> {
    [Text::of("XCFGSET"), target.stream.clone()].into_iter().chain(options.arguments()).collect()
}
