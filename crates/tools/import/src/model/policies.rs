//! Policies as XINFO POLICY and XDEFAULT LIST report them.

use std::collections::BTreeMap;
use std::fmt;
use std::hash::{Hash, Hasher};

use redis::Value;
use rivermark_commands::policy::is_dead_letter_stream;
use rivermark_output::shell::quote_for_redis;
use rivermark_types::glob::{glob_matches, is_literal};

use super::{ApproxTime, Info, Key, Name, bytes, count, integer};
use crate::fault::Result;

/// Each option with the value that switches it off.
type Known = [(&'static str, &'static str)];

const OF_STREAM: &Known = &[
    ("retain-age", "0"),
    ("retain-bytes", "0"),
    ("retain-acked", "1"),
    ("delay-field", ""),
    ("gap-error", "0"),
    ("full-error", "0"),
];
const OF_GROUP: &Known = &[
    ("ackwait", "0"),
    ("backoff", ""),
    ("maxdeliver", "0"),
    ("deadletter", ""),
    ("maxpending", "0"),
    ("prefetch", "0"),
    ("closewait", "0"),
    ("orderfield", ""),
    ("maxqueued", "100000"),
    ("filter", ""),
    ("orderpath", ""),
    ("filterpath", ""),
];

/// The options that are switched on, with their values as commands take them.
type Options = BTreeMap<&'static str, Vec<u8>>;

/// The policies of a stream and its groups.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Policies {
    /// False if the server has no policies, or does not show them.
    pub are_known: bool,
    /// By group. `None` stands for the stream.
    pub by_owner: BTreeMap<Option<Name>, Policy>,
    pub delayed: u64,
    pub next_due: Option<u64>,
    /// Dead letters that have left a group and not arrived yet.
    pub in_transit: u64,
    pub is_suspended: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Policy {
    options: Options,
    paused_until: Option<ApproxTime>,
    /// How many jobs wait for a retry.
    pub waiting: u64,
    /// How many wait for an earlier one of their key.
    pub queued: u64,
}

impl Policies {
    pub fn parse(reply: Value) -> Result<Self> {
        let mut info = Info::parse(reply)?;
        let policy = Policy { options: options(&mut info, OF_STREAM)?, ..Policy::default() };
        Ok(Self {
            are_known: true,
            by_owner: (!policy.options.is_empty()).then_some((None, policy)).into_iter().collect(),
            delayed: info.required("delayed", count)?,
            next_due: info.optional("next-due", count)?,
            in_transit: 0,
            is_suspended: info.required("suspended", count)? > 0,
        })
    }

    /// Reads a group's reply, which was requested at `now`.
    pub fn add_group(&mut self, name: &Name, reply: Value, now: ApproxTime) -> Result<()> {
        let mut info = Info::parse(reply)?;
        let options = options(&mut info, OF_GROUP)?;
        let pause_ms = info.required("pause", integer)?;
        self.in_transit = self.in_transit.saturating_add(info.required("owed", count)?);
        if !options.is_empty() {
            let paused_until = (pause_ms > 0).then(|| now.plus(pause_ms));
            let waiting = info.required("waiting", count)?;
            let queued = info.optional("queued", count)?.unwrap_or(0);
            self.by_owner.insert(Some(name.clone()), Policy { options, paused_until, waiting, queued });
        }
        Ok(())
    }

    pub fn is_empty(&self) -> bool {
        self.by_owner.is_empty() && self.delayed == 0
    }

    pub fn delay_field(&self) -> Option<&Vec<u8>> {
        self.option(None, "delay-field")
    }

    pub fn has_group(&self, name: &Name) -> bool {
        self.by_owner.contains_key(&Some(name.clone()))
    }

    pub fn dead_letter_streams(&self) -> impl Iterator<Item = Name> {
        self.by_owner.values().filter_map(|policy| policy.options.get("deadletter").cloned()).map(Name)
    }

    fn option(&self, group: Option<&Name>, name: &str) -> Option<&Vec<u8>> {
        self.by_owner.get(&group.cloned())?.options.get(name)
    }

    /// The policies that a copy lacks, or has with other options.
    pub fn missing_in<'a>(
        &'a self,
        copy: &'a Self,
        now_ms: i64,
    ) -> impl Iterator<Item = (&'a Option<Name>, &'a Policy)> {
        let end = move |policy: &Policy| {
            policy
                .paused_until
                .filter(|until| until.ms > now_ms)
                .or(Some(ApproxTime { ms: now_ms, uncertainty_ms: 0 }))
        };
        self.by_owner.iter().filter(move |(owner, policy)| {
            !copy.by_owner.get(owner).is_some_and(|copy| {
                copy.options == policy.options && ApproxTime::agree(end(copy), end(policy))
            })
        })
    }

    /// The policies that only a copy has, other than by default. Each comes with the one that a new copy would get.
    pub fn surplus_in<'a>(
        &'a self,
        copy: &'a Self,
        key: &'a Key,
        default: Option<&'a DefaultPolicy>,
    ) -> impl Iterator<Item = (&'a Option<Name>, Policy)> {
        let own =
            copy.by_owner.iter().filter(|(owner, _)| self.are_known && !self.by_owner.contains_key(owner));
        own.filter_map(move |(owner, policy)| {
            let options = default.map(|it| it.options_for(key, owner.as_ref())).unwrap_or_default();
            (options != policy.options).then(|| (owner, Policy { options, ..Policy::default() }))
        })
    }
}

impl Policy {
    /// A path replaces the option for a field, and the reverse, so a command has only one of the two.
    fn sends(&self, option: &str) -> bool {
        match option {
            "orderfield" => !self.options.contains_key("orderpath"),
            "filter" => !self.options.contains_key("filterpath"),
            "orderpath" | "filterpath" => self.options.contains_key(option),
            _ => true,
        }
    }

    /// Sets every option, because the copy may have others from a default policy. An empty policy removes the copy's.
    pub fn command(&self, key: &Key, group: Option<&Name>, now_ms: i64) -> redis::Cmd {
        let pause_ms = self.paused_until.map_or(0, |until| until.ms.saturating_sub(now_ms).max(0));
        let (mut command, known) = match group {
            None => (key.command("XCFGSET"), OF_STREAM),
            Some(group) => {
                let known = if self.options.is_empty() { &OF_GROUP[..1] } else { OF_GROUP };
                (key.command("XGROUP SETPOLICY").arg(&group.0).arg("PAUSE").arg(pause_ms).take(), known)
            }
        };
        for (name, off) in known.iter().filter(|(name, _)| self.sends(name)) {
            command.arg(name).arg(self.options.get(name).map_or(off.as_bytes(), Vec::as_slice));
        }
        command
    }
}

/// The rest varies from one reading to the next, although no client has changed anything.
impl Hash for Policy {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (&self.options, self.queued).hash(state);
    }
}

#[derive(Debug, PartialEq)]
pub(crate) struct DefaultPolicy {
    pub pattern: Name,
    options: Options,
}

impl DefaultPolicy {
    pub fn parse(reply: Value) -> Result<Self> {
        let mut info = Info::parse(reply)?;
        Ok(Self {
            pattern: Name(info.required("pattern", bytes)?),
            options: options(&mut info, &[OF_GROUP, OF_STREAM].concat())?,
        })
    }

    pub fn matches(&self, key: &Key) -> bool {
        glob_matches(&self.pattern.0, &key.name.0)
    }

    /// The one that applies to a new stream or group.
    pub fn find<'a>(all: &'a [Self], key: &Key) -> Option<&'a Self> {
        all.iter()
            .filter(|it| it.matches(key))
            .max_by_key(|it| (is_literal(&it.pattern.0), it.pattern.0.len()))
    }

    fn options_for(&self, key: &Key, group: Option<&Name>) -> Options {
        let known = if group.is_some() { OF_GROUP } else { OF_STREAM };
        let mut options = self.options.clone();
        options.retain(|name, _| known.iter().any(|(known, _)| known == name));
        if self.options.get("deadletter").is_some_and(|template| is_dead_letter_stream(template, &key.name.0))
        {
            options.retain(|name, _| !matches!(*name, "retain-age" | "retain-bytes"));
        }
        if let Some(template) = options.get_mut("deadletter")
            && let Some(star) = template.iter().position(|byte| *byte == b'*')
        {
            template.splice(star..=star, key.name.0.iter().copied());
        }
        options
    }

    pub fn command(&self) -> redis::Cmd {
        let mut command = redis::cmd("XDEFAULT");
        // The command needs at least one option.
        command.arg("SET").arg(&self.pattern.0).arg(self.options.is_empty().then_some(("RETAIN-AGE", 0)));
        for (name, value) in &self.options {
            command.arg(name).arg(value);
        }
        command
    }

    pub fn limits_deliveries(&self) -> bool {
        self.options.contains_key("maxdeliver")
    }
}

/// The command that sets it.
impl fmt::Display for DefaultPolicy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "XDEFAULT SET {}", quote_for_redis(&self.pattern.0))?;
        if self.options.is_empty() {
            return f.write_str(" RETAIN-AGE 0");
        }
        self.options
            .iter()
            .try_for_each(|(name, value)| write!(f, " {} {}", name.to_uppercase(), quote_for_redis(value)))
    }
}

fn options(info: &mut Info, known: &Known) -> Result<Options> {
    let mut options = Options::new();
    for (name, off) in known {
        options.extend(
            info.optional(name, argument)?
                .filter(|value| value != off.as_bytes())
                .map(|value| (*name, value)),
        );
    }
    Ok(options)
}

fn argument(reply: Value) -> Result<Vec<u8>> {
    match reply {
        Value::Int(number) => Ok(number.to_string().into()),
        Value::Array(steps) => Ok(steps.into_iter().map(argument).collect::<Result<Vec<_>>>()?.join(&b',')),
        other => bytes(other),
    }
}
