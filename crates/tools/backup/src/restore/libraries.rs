//! Finds the queues of job libraries in a backup. A restore refuses to select only a part of one, and counts the jobs that their
//! workers held. `job_queues.rs` has the stricter rules for BullMQ.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use anyhow::anyhow;
use rivermark_commands::value::ValueType;
use rivermark_inspect::queues::LibraryQueue;
use rivermark_output::shell::pattern_of;
use rivermark_stream::backup::members_in;
use rivermark_stream::inspect::libraries::{Contents, Declaration, Library};
use rivermark_types::StreamKey;

use crate::catalog::Catalog;
use crate::chain::Chain;
use crate::listing::ListedStream;
use crate::report::stream_name;
use crate::restore::advice::selecting;
use crate::restore::selection::Selection;
use crate::restore::source::Source;

/// The queues that a backup may have.
#[derive(Default)]
pub(super) struct Declared(BTreeSet<LibraryQueue>);

/// Whether the members of a key with this name may be the names of queues.
pub(super) fn may_list_queues(key: &StreamKey) -> bool {
    Declaration::of(ValueType::Set, key.name()).is_some()
}

impl Declared {
    pub fn add_name(&mut self, key: &StreamKey) {
        self.0.extend(LibraryQueue::named_by(key));
    }

    pub fn add_backup(&mut self, chain: &Chain, catalog: &Catalog) -> anyhow::Result<()> {
        for listed in catalog.streams() {
            let listed = listed?;
            self.add_name(&listed.key);
            if listed.outline.value_type == Some(ValueType::Set) && may_list_queues(&listed.key) {
                for span in &listed.spans {
                    self.0.extend(LibraryQueue::listed_in(&listed.key, members_in(&chain.records(span)?)));
                }
            }
        }
        // The name of a list with priorities does not show where its prefix ends.
        let is_celery = |queue: &&LibraryQueue| queue.library == Library::Celery && !queue.prefix.is_empty();
        let prefixed = BTreeSet::from_iter(self.0.iter().filter(is_celery).map(LibraryQueue::main_key));
        self.0.retain(|queue| !queue.prefix.is_empty() || !prefixed.contains(&queue.main_key()));
        Ok(())
    }

    pub fn parts(&self) -> Parts<'_> {
        let mut parts = Parts { queues: &self.0, by_name: BTreeMap::new() };
        for part in self.0.iter().flat_map(parts_of) {
            parts.by_name.insert((part.name, part.is_prefix), part.is_held);
        }
        parts
    }
}

/// A key that holds jobs of a queue, or all keys that begin with a name.
struct Part {
    name: StreamKey,
    is_prefix: bool,
    /// Whether it has the jobs of the library's other queues too.
    is_shared: bool,
    /// Whether it has the jobs that workers hold.
    is_held: bool,
}

fn parts_of(queue: &LibraryQueue) -> Vec<Part> {
    // The view of queues does not need these.
    let further: &[_] = match queue.library {
        Library::Celery => &[("unacked_index", Contents::Internal)],
        Library::Rq => &[("deferred:*", Contents::Internal)],
        _ => &[],
    };
    let mut parts = Vec::new();
    let mut add = |template: &str, is_prefix, is_held| {
        let is_shared = !template.contains('*');
        parts.extend(queue.keys(template).into_iter().map(|name| Part {
            name,
            is_prefix,
            is_shared,
            is_held,
        }));
    };
    for (template, contents) in queue.library.keys().iter().chain(further) {
        match contents {
            Contents::Locked | Contents::Leased | Contents::SharedReserved => add(template, false, true),
            Contents::Waiting(..)
            | Contents::Delayed(_)
            | Contents::Failed
            | Contents::SharedDelayed
            | Contents::SharedFailed
            | Contents::Internal => add(template, false, false),
            Contents::Workers
            | Contents::SharedProcesses
            | Contents::PausedIfExists
            | Contents::PausedIfField
            | Contents::PausedIfMember
            | Contents::RateLimit => {}
        }
    }
    if let Some(template) = queue.library.job_key() {
        add(template, true, false);
    }
    parts
}

/// A name, and whether it is a prefix.
type PartName = (StreamKey, bool);

pub(super) struct Parts<'a> {
    queues: &'a BTreeSet<LibraryQueue>,
    /// With whether workers hold its jobs.
    by_name: BTreeMap<PartName, bool>,
}

/// What a selection does with the keys of a part that the backup has.
#[derive(Clone, Copy, Default)]
struct Coverage {
    selects: bool,
    omits: bool,
}

/// The queues of a backup, and what a selection has of them.
pub(super) struct Survey<'a> {
    queues: &'a BTreeSet<LibraryQueue>,
    coverage: BTreeMap<PartName, Coverage>,
    /// How many of the selected jobs workers held.
    pub held: u64,
}

impl<'a> Parts<'a> {
    pub fn contains(&self, key: &StreamKey) -> bool {
        self.find(key).is_some()
    }

    /// The part that a key belongs to. Prefixes end with a colon, and the longest counts.
    fn find(&self, key: &StreamKey) -> Option<(&PartName, &bool)> {
        if self.by_name.is_empty() {
            return None;
        }
        let ends = key.name().iter().enumerate().rev().filter(|(_, byte)| **byte == b':');
        let prefixes = ends.map(|(end, _)| (StreamKey::new(key.database(), key.name().slice(..=end)), true));
        [(key.clone(), false)].into_iter().chain(prefixes).find_map(|name| self.by_name.get_key_value(&name))
    }

    /// `is_ignored` says which keys other rules cover.
    pub fn survey(
        &self,
        catalog: &Catalog,
        selection: &Selection,
        is_ignored: impl Fn(&ListedStream) -> bool,
    ) -> io::Result<Survey<'a>> {
        let mut survey = Survey { queues: self.queues, coverage: BTreeMap::new(), held: 0 };
        for listed in catalog.streams().take_while(|_| !self.by_name.is_empty()) {
            let listed = listed?;
            let part = self.find(&listed.key).filter(|_| listed.is_value() && !is_ignored(&listed));
            let Some((name, is_held)) = part else { continue };
            let coverage = survey.coverage.entry(name.clone()).or_default();
            if selection.contains(&listed.key) {
                coverage.selects = true;
                survey.held += if *is_held { listed.outline.totals.entries } else { 0 };
            } else {
                coverage.omits = true;
            }
        }
        Ok(survey)
    }
}

impl Survey<'_> {
    fn coverage_of(&self, part: &Part) -> Option<Coverage> {
        self.coverage.get(&(part.name.clone(), part.is_prefix)).copied()
    }

    fn selects(&self, part: &Part) -> bool {
        self.coverage_of(part).is_some_and(|coverage| coverage.selects)
    }

    /// Whether the selection has a key of a queue whose other keys it may leave out, if there are any.
    pub fn may_cut_queue(&self, selection: &Selection) -> bool {
        let is_covered = |part: &Part| match part.is_prefix {
            true => selection.has_all_from(part.name.name()),
            false => selection.contains(&part.name),
        };
        let is_at_risk =
            |parts: Vec<Part>| parts.iter().any(|it| self.selects(it)) && !parts.iter().all(is_covered);
        self.queues.iter().map(parts_of).any(is_at_risk)
    }

    /// # Errors
    /// The selection has only a part of a queue.
    pub fn ensure_whole_queues(&self, source: &Source<'_>) -> anyhow::Result<()> {
        let is_chosen = |parts: &[Part]| parts.iter().any(|part| !part.is_shared && self.selects(part));
        let all = Vec::from_iter(self.queues.iter().map(|queue| (queue, parts_of(queue))));
        // A shared key that is selected for one queue does not select the others.
        let of_chosen = all.iter().filter(|(_, parts)| is_chosen(parts)).flat_map(|(_, parts)| parts);
        let explained = BTreeSet::from_iter(of_chosen.map(|part| &part.name));
        let is_cut = |(_, parts): &&(_, Vec<Part>)| {
            let is_touched = parts.iter().any(|part| self.selects(part) && !explained.contains(&part.name));
            (is_chosen(parts) || is_touched)
                && parts.iter().any(|part| self.coverage_of(part).is_some_and(|coverage| coverage.omits))
        };
        let cut = Vec::from_iter(all.iter().filter(is_cut));
        let Some((first, _)) = cut.first() else { return Ok(()) };
        let patterns = cut.iter().flat_map(|(queue, parts)| self.patterns_for(queue, parts)).collect();
        Err(refusal(source, first.library, &first.main_key(), &patterns))
    }

    /// A pattern that matches no key would be refused.
    fn patterns_for(&self, queue: &LibraryQueue, parts: &[Part]) -> impl Iterator<Item = String> {
        let pattern = move |part: &Part| match queue.library {
            Library::Rq => pattern_of(&queue.prefix) + "*",
            _ if part.is_prefix => pattern_of(part.name.name()) + "*",
            _ => pattern_of(part.name.name()),
        };
        parts.iter().filter(|part| self.coverage_of(part).is_some()).map(pattern)
    }
}

/// The error for a selection that has only a part of a queue. `patterns` match all of it.
pub(super) fn refusal(
    source: &Source<'_>,
    library: Library,
    queue: &StreamKey,
    patterns: &BTreeSet<String>,
) -> anyhow::Error {
    // The further patterns must not reach into databases of which nothing is selected.
    let selected = source.selection.streams(source.catalog);
    let databases = match selected.map(|listed| Ok(listed?.key.database())).collect::<io::Result<_>>() {
        Ok(databases) => databases,
        Err(error) => return error.into(),
    };
    anyhow!(
        "nothing was restored, because --match selects only a part of the {} queue {}, which would lose jobs. To look at single keys, \
         add --into PREFIX. To select all of it, add {}",
        library.name(),
        stream_name(queue),
        selecting(&databases, patterns)
    )
}
