//! The names of keys, channels and users in a status. Its routes need no login, so each name is hidden from a reader who could not
//! see it in the console.
//!
//! A text that has a name is a [`Message`], which knows where. Counts and advice around a name stay readable.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::ops::Range;

use bytes::Bytes;
use rivermark_wire::peer::{self as wire, mention};

use super::{ClusterStatus, Finding, HISTORY_DAMAGED, RefusalCount};

/// Takes the place of a name.
pub const HIDDEN: &str = "(hidden)";

/// What a reader must be allowed to see.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Name {
    Key {
        database: u32,
        name: Bytes,
    },
    Channel(Bytes),
    User(Bytes),
    /// For a text that may name any key, such as a prefix or the error of an archiver.
    AnyKey,
    /// For a text that may name anything, such as the error that a client has got.
    Any,
}

/// A name, and the bytes of a text that show it.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Mention {
    range: Range<usize>,
    name: Name,
}

/// A text for people, with the places of its names.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Message {
    text: String,
    /// In the order of the text.
    mentions: Vec<Mention>,
}

impl Message {
    /// A text that shows this name, and nothing else.
    pub fn naming(name: Name, text: impl Display) -> Self {
        // The text may quote a client, as an error does.
        let text = rivermark_output::printable(text.to_string().as_bytes());
        let mention = (!text.is_empty()).then_some(Mention { range: 0..text.len(), name });
        Self { text, mentions: Vec::from_iter(mention) }
    }

    /// Appends a text.
    pub fn and(mut self, next: impl Into<Self>) -> Self {
        let Self { text, mentions } = next.into();
        let offset = self.text.len();
        for Mention { range, name } in mentions {
            self.mentions.push(Mention { range: range.start + offset..range.end + offset, name });
        }
        self.text += &text;
        self
    }

    pub fn join(parts: impl IntoIterator<Item = Self>, separator: &str) -> Self {
        parts.into_iter().reduce(|joined, part| joined.and(separator).and(part)).unwrap_or_default()
    }

    /// With all names.
    pub fn text(&self) -> &str {
        &self.text
    }

    pub fn has_names(&self) -> bool {
        !self.mentions.is_empty()
    }
}

impl<T: Into<String>> From<T> for Message {
    fn from(text: T) -> Self {
        Self { text: text.into(), mentions: Vec::new() }
    }
}

/// Where the two texts of a finding have names.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Mentions {
    in_what: Vec<Mention>,
    in_advice: Vec<Mention>,
}

impl Finding {
    /// For a kind that [`Kind`](super::Kind) does not list.
    pub fn of_kind(kind: String, what: impl Into<Message>, advice: impl Into<Message>) -> Self {
        let (what, advice) = (what.into(), advice.into());
        let mentions = Mentions { in_what: what.mentions, in_advice: advice.mentions };
        Self { kind, what: what.text, advice: advice.text, mentions, ..Self::default() }
    }

    /// `what`, with the places of its names.
    pub fn message(&self) -> Message {
        Message { text: self.what.clone(), mentions: self.mentions.in_what.clone() }
    }
}

impl From<wire::Finding> for Finding {
    fn from(wire::Finding { kind, what, advice, shard, mentions }: wire::Finding) -> Self {
        let Some(wire::Mentions { in_what, in_advice }) = mentions else {
            // The advice of release 0.7.0 has no names.
            return Self { shard, ..Self::of_kind(kind, Message::naming(Name::Any, what), advice) };
        };
        let mentions = Mentions {
            in_what: in_what.into_iter().map(Mention::from).collect(),
            in_advice: in_advice.into_iter().map(Mention::from).collect(),
        };
        Self { kind, what, advice, shard, mentions, ..Self::default() }
    }
}

impl From<Finding> for wire::Finding {
    fn from(Finding { kind, what, advice, shard, mentions, .. }: Finding) -> Self {
        let mentions = wire::Mentions {
            in_what: mentions.in_what.into_iter().map(wire::Mention::from).collect(),
            in_advice: mentions.in_advice.into_iter().map(wire::Mention::from).collect(),
        };
        Self { kind, what, advice, shard, mentions: Some(mentions) }
    }
}

impl From<wire::Mention> for Mention {
    fn from(wire::Mention { start, end, name }: wire::Mention) -> Self {
        let name = match name {
            Some(mention::Name::Key(wire::Key { database, name })) => Name::Key { database, name },
            Some(mention::Name::Channel(name)) => Name::Channel(name),
            Some(mention::Name::User(name)) => Name::User(name),
            Some(mention::Name::AnyKey(_)) => Name::AnyKey,
            None => Name::Any,
        };
        Self { range: start as usize..end as usize, name }
    }
}

impl From<Mention> for wire::Mention {
    fn from(Mention { range, name }: Mention) -> Self {
        let name = match name {
            Name::Key { database, name } => Some(mention::Name::Key(wire::Key { database, name })),
            Name::Channel(name) => Some(mention::Name::Channel(name)),
            Name::User(name) => Some(mention::Name::User(name)),
            Name::AnyKey => Some(mention::Name::AnyKey(true)),
            Name::Any => None,
        };
        Self { start: range.start as u32, end: range.end as u32, name }
    }
}

/// Removes the names that one reader may not see.
pub struct Redactor<'a> {
    may_see: &'a dyn Fn(&Name) -> bool,
    has_hidden: bool,
}

impl<'a> Redactor<'a> {
    pub fn new(may_see: &'a dyn Fn(&Name) -> bool) -> Self {
        Self { may_see, has_hidden: false }
    }

    /// Whether it has removed any name so far.
    pub fn has_hidden(&self) -> bool {
        self.has_hidden
    }

    fn hides(&mut self, name: &Name) -> bool {
        // Every cluster has this user.
        let is_known = matches!(name, Name::User(user) if user == rivermark_cluster::DEFAULT_USER);
        let hides = !is_known && !(self.may_see)(name);
        self.has_hidden |= hides;
        hides
    }

    pub fn message(&mut self, message: &mut Message) {
        self.text(&mut message.text, std::mem::take(&mut message.mentions));
    }

    pub fn finding(&mut self, finding: &mut Finding) {
        let Mentions { in_what, in_advice } = std::mem::take(&mut finding.mentions);
        self.text(&mut finding.what, in_what);
        self.text(&mut finding.advice, in_advice);
    }

    pub fn status(&mut self, status: &mut ClusterStatus) {
        for finding in status.findings.iter_mut().chain(&mut status.hints) {
            self.finding(finding);
        }
        for node in &mut status.nodes {
            self.refusals(&mut node.refusals);
        }
        for router in &mut status.routers {
            self.refusals(&mut router.refusals);
        }
        for shard in &mut status.shards {
            for waiting in &mut shard.waiting_dead_letters {
                let name = waiting.name();
                self.field(&mut waiting.key, name);
            }
            for replica in shard.replicas.iter_mut().chain(&mut shard.outgoing) {
                if replica.failure_kind == HISTORY_DAMAGED {
                    self.field(&mut replica.failure, Name::AnyKey);
                }
            }
        }
        if let Some(standby) = &mut status.standby {
            self.field(&mut standby.selection, Name::AnyKey);
            self.field(&mut standby.problem, Name::Any);
            self.field(&mut standby.warning, Name::Any);
        }
        if let Some(archive) = &mut status.archive {
            for text in [&mut archive.problem, &mut archive.warning, &mut archive.start_problem] {
                self.field(text, Name::AnyKey);
            }
        }
        status.hides_names = self.has_hidden;
    }

    /// Adds up the counts of hidden users under the empty name, which also stands for unknown ones.
    fn refusals(&mut self, counts: &mut Vec<RefusalCount>) {
        let mut hidden = BTreeMap::<String, u64>::new();
        let is_hidden =
            |it: &mut RefusalCount| it.user.is_empty() || self.hides(&Name::User(it.user.clone().into()));
        for RefusalCount { cause, count, .. } in counts.extract_if(.., is_hidden) {
            *hidden.entry(cause).or_default() += count;
        }
        counts.extend(hidden.into_iter().map(|(cause, count)| RefusalCount {
            cause,
            user: String::new(),
            count,
        }));
    }

    /// An empty field stays empty, because that says that there is no problem.
    fn field(&mut self, text: &mut String, name: Name) {
        if !text.is_empty() && self.hides(&name) {
            HIDDEN.clone_into(text);
        }
    }

    fn text(&mut self, text: &mut String, mentions: Vec<Mention>) {
        // From the end, so that the earlier ranges stay valid.
        for Mention { range, name } in mentions.into_iter().rev() {
            if !self.hides(&name) {
                continue;
            }
            // The range may come from another node.
            if text.get(range.clone()).is_none() {
                return HIDDEN.clone_into(text);
            }
            text.replace_range(range, HIDDEN);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::status::{
        ArchiveStatus, Kind, NodeStatus, ReplicaReport, ShardStatus, StandbyStatus, WaitingDeadLetters,
    };

    fn key(name: &'static str) -> Name {
        Name::Key { database: 0, name: name.into() }
    }

    fn shown(mut finding: Finding, may_see: &dyn Fn(&Name) -> bool) -> String {
        Redactor::new(may_see).finding(&mut finding);
        format!("{}: {}", finding.what, finding.advice)
    }

    #[test]
    fn a_name_cannot_control_the_terminal() {
        let finding = Finding::new(Kind::Crossslot, Message::naming(key("a"), "a\x1b[2J\n"), "none");
        assert!(!shown(finding, &|_| true).contains(['\x1b', '\n']));
    }

    #[test]
    fn each_name_is_hidden_by_itself_also_after_it_has_come_from_another_node() {
        let keys = ["größe", "a"].map(|name| Message::naming(key(name), name));
        let user = Message::naming(Name::User("a".into()), "a");
        let what = Message::from("3 errors at ").and(Message::join(keys, " and ")).and(" as ").and(user);
        let advice = Message::from("see ").and(Message::naming(Name::Channel("news".into()), "news"));
        let own = Finding::new(Kind::Crossslot, what, advice);
        let received = Finding::from(wire::Finding::from(own.clone()));
        for finding in [own, received] {
            assert_eq!(shown(finding.clone(), &|_| true), "3 errors at größe and a as a: see news");
            assert_eq!(
                shown(finding.clone(), &|name| *name == key("a")),
                "3 errors at (hidden) and a as (hidden): see (hidden)"
            );
            assert_eq!(
                shown(finding, &|_| false),
                "3 errors at (hidden) and (hidden) as (hidden): see (hidden)"
            );
        }
    }

    #[test]
    fn a_text_whose_names_cannot_be_found_is_hidden_as_a_whole() {
        let of_0_7_0 =
            wire::Finding { what: "größe".to_owned(), advice: "wait".to_owned(), ..Default::default() };
        let in_what = vec![wire::Mention { start: 0, end: 3, name: None }];
        let mentions = Some(wire::Mentions { in_what, in_advice: Vec::new() });
        let within_a_character = wire::Finding { mentions, ..of_0_7_0.clone() };
        for finding in [of_0_7_0, within_a_character].map(Finding::from) {
            assert_eq!(shown(finding.clone(), &|name| *name != Name::Any), "(hidden): wait");
            assert_eq!(shown(finding, &|_| true), "größe: wait");
        }
    }

    #[test]
    fn a_status_loses_its_names_and_keeps_its_counts() {
        let secret = || "secret".to_owned();
        let refusal = |(user, count): (&str, u64)| RefusalCount {
            cause: "login".to_owned(),
            user: user.to_owned(),
            count,
        };
        let refusals = [("", 1), ("default", 2), ("secret", 4), ("secret-too", 8)].map(refusal).into();
        let damaged = ReplicaReport {
            failure: secret(),
            failure_kind: HISTORY_DAMAGED.to_owned(),
            ..Default::default()
        };
        let waiting = WaitingDeadLetters { database: 0, key: secret(), raw_key: "secret".into(), count: 7 };
        let whole = ClusterStatus {
            nodes: vec![NodeStatus { refusals, ..Default::default() }],
            shards: vec![ShardStatus {
                replicas: vec![damaged.clone()],
                outgoing: vec![damaged],
                waiting_dead_letters: vec![waiting],
                ..Default::default()
            }],
            standby: Some(StandbyStatus {
                selection: secret(),
                problem: secret(),
                warning: secret(),
                ..Default::default()
            }),
            archive: Some(ArchiveStatus { problem: secret(), start_problem: secret(), ..Default::default() }),
            ..Default::default()
        };
        let mut status = whole.clone();
        Redactor::new(&|_| false).status(&mut status);
        let json = serde_json::to_string(&status).expect("JSON");
        assert!(status.hides_names && !json.contains("secret"), "{json}");
        assert_eq!(status.nodes[0].refusals, [("default", 2), ("", 13)].map(refusal));
        assert_eq!(status.shards[0].waiting_dead_letters[0].count, 7);
        let archive = status.archive.expect("it stays");
        assert!(!archive.problem.is_empty() && archive.warning.is_empty());

        let mut status = whole.clone();
        Redactor::new(&|_| true).status(&mut status);
        assert_eq!((status.hides_names, status.nodes[0].refusals.len()), (false, 4));
        assert_eq!((status.shards, status.standby), (whole.shards, whole.standby));
    }
}
