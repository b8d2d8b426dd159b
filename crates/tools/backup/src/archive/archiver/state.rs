//! What the loops of an archiver know about its archive.

use std::collections::BTreeMap;
use std::rc::Rc;

use rivermark_cluster::archive::{Chain, ChainState};
use rivermark_output::say_err;
use rivermark_types::UnixMillis;
use tokio::time::Instant;

use crate::archive::format::{BadFile, Defect, FullCopy, Header, Name, Part, Sequence};
use crate::archive::inventory::Chains;
use crate::archive::retention::ChainSize;

/// An inventory of at most so many chains is reported again after each point.
const SMALL_INVENTORY_CHAINS: usize = 64;

#[derive(Default)]
pub(super) struct State {
    /// `None` while there is none that can be continued.
    pub chain: Option<OpenChain>,
    /// The next chain gets the number after this one.
    pub last_chain: u32,
    /// The last point in the archive that can be read, and the time of the last point that equalled it.
    pub last: Option<(Header, UnixMillis)>,
    /// When a point is to be stored even if nothing has changed. `None` for the next one.
    pub must_store_at: Option<Instant>,
    /// What the next chain begins with, once it is written.
    pub next_base: Option<Parent>,
    /// The time up to which the archive is complete, on the cluster's clock and on this one.
    pub complete_at: Option<(UnixMillis, Instant)>,
    pub chains: Chains,
    /// Whether `chains` has all of them.
    pub is_listed: bool,
    /// Counts the changes of `chains` that the cluster is to learn, and those that it has learned.
    pub inventory_changes: u64,
    pub reported_changes: u64,
    /// When the listing began with which the present chain was last compared.
    pub checked_at: Option<Instant>,
    /// Whether a listing of all files takes several requests.
    pub is_large: bool,
    /// The file because of which the latest point cannot be restored.
    pub broken_by: Option<BadFile>,
    pub point_problem: String,
    pub full_copy_problem: String,
    pub check_problem: String,
    pub scrub_problem: String,
    pub maintenance_problem: String,
}

pub(super) struct OpenChain {
    pub next: Parent,
    began_at: UnixMillis,
    pub size: ChainSize,
    pub files: BTreeMap<Name, StoredFile>,
    /// How many attempts at the next delta have lost their points after they had written files.
    pub lost_deltas: u32,
}

#[derive(Clone, Copy)]
pub(super) struct StoredFile {
    pub bytes: u64,
    /// Of a point's own file, the body.
    pub part: Part,
}

/// What a point builds on.
#[derive(Clone)]
pub(super) struct Parent {
    /// That of the new point.
    pub sequence: Sequence,
    pub full_copy: Rc<FullCopy>,
    /// 0 if the full copy is from several points.
    pub point: u64,
}

impl State {
    /// A base ends the present chain. A delta of a chain that was given up meanwhile does not bring it back.
    pub fn add(&mut self, header: &Header) {
        let number = header.sequence.chain;
        if let Some(full_copy) = &header.full_copy {
            self.close_chain();
            let next = Parent {
                sequence: header.sequence,
                full_copy: Rc::new(full_copy.clone()),
                point: header.point,
            };
            let size = ChainSize {
                full_copy_bytes: full_copy.parts.iter().map(|part| part.bytes).sum(),
                ..ChainSize::default()
            };
            let began_at = header.time;
            self.chain = Some(OpenChain { next, began_at, size, files: BTreeMap::new(), lost_deltas: 0 });
            self.chains
                .insert(number, Chain { number, began_at, points: 0, bytes: 0, state: ChainState::Open });
            self.broken_by = None;
        }
        if let (Some(chain), Some(listed)) = (&mut self.chain, self.chains.get_mut(&number)) {
            chain.next.sequence = header.sequence.next();
            chain.next.point = header.point;
            chain.lost_deltas = 0;
            for (name, part) in header.files() {
                let bytes = if name.part.is_some() { part.bytes } else { header.file_bytes() };
                chain.files.insert(name, StoredFile { bytes, part });
                listed.bytes += bytes;
            }
            listed.points += 1;
            chain.size.deltas += 1;
            chain.size.delta_bytes +=
                header.parts.iter().map(|part| part.bytes).sum::<u64>() + header.body.bytes;
            chain.size.has_edits |= header.has_edits;
            chain.size.age_ms = header.time.since_ms(chain.began_at);
        }
        if self.chains.len() <= SMALL_INVENTORY_CHAINS {
            self.inventory_changes += 1;
        }
        self.last_chain = self.last_chain.max(number);
        self.last = Some((header.clone(), header.time));
    }

    pub fn open_chain(&self) -> Option<u32> {
        self.chain.as_ref().map(|chain| chain.next.sequence.chain)
    }

    pub fn close_chain(&mut self) {
        if let Some(listed) = self.open_chain().and_then(|number| self.chains.get_mut(&number)) {
            listed.state = ChainState::Closed;
        }
        self.chain = None;
    }

    /// The points from this file on cannot be restored. If the latest is among them, a new chain must begin.
    pub fn note_bad_file(&mut self, bad: BadFile) {
        let sequence = bad.name.sequence;
        if self.open_chain().is_none_or(|open| open == sequence.chain) {
            say_err!("warning: {bad}, so a new chain begins");
            self.close_chain();
            self.broken_by = Some(bad);
        } else {
            say_err!("warning: {bad}");
        }
        if let Some(listed) = self.chains.get_mut(&sequence.chain) {
            listed.points = listed.points.min(sequence.number.into());
            // The next listing gives the size. A smaller one than this report has would be another loss.
            listed.bytes = 0;
            if bad.defect == Defect::Cold {
                listed.state = ChainState::Cold;
            }
        }
        self.inventory_changes += 1;
    }

    /// Whether storing a point without records would tell a restore nothing.
    pub fn is_redundant(&self, header: &Header) -> bool {
        header.compared.is_empty()
            && self.last.as_ref().is_some_and(|(last, _)| header.flushed_since(last).is_empty())
            && self.must_store_at.is_some_and(|at| Instant::now() < at)
    }
}
