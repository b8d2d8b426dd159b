//! What each chain of an archive can restore. That follows from the names and sizes of its files, so few files are read.

use std::collections::BTreeMap;

use rivermark_cluster::archive::{Chain, ChainState, Inventory};
use rivermark_types::UnixMillis;
use rivermark_wire::backup as wire;

use super::format::{Defect, Sequence};
use super::index::Index;
use super::store::Store;
use super::timeline::{link, restorable};

/// By their numbers.
pub(super) type Chains = BTreeMap<u32, Chain>;

/// Lists the chains below a number, which get no more points. A chain whose size is as `known` has it is not read, unless
/// `reads_bases` is set: only a read shows that a file has moved to cold storage.
pub(super) fn survey(
    store: &dyn Store,
    index: &Index,
    below: u32,
    known: &Chains,
    reads_bases: bool,
) -> anyhow::Result<Chains> {
    let mut chains = Chains::new();
    let mut next = index.chain_before(below);
    while let Some(number) = next {
        let bytes = index.bytes_of(number);
        let chain = match known.get(&number) {
            Some(known) if known.state == ChainState::Expiring => read_base(store, index, number)?,
            // The archiver has found a bad file, perhaps by its contents.
            Some(known) if known.bytes == 0 => Chain { bytes, ..*known },
            Some(known) if known.bytes != bytes => read_points(store, index, number)?,
            Some(known) if !reads_bases => *known,
            Some(known) if known.state != ChainState::Cold => {
                let chain = read_base(store, index, number)?;
                Chain { points: chain.points.min(known.points), ..chain }
            }
            _ => read_base(store, index, number)?,
        };
        chains.insert(number, chain);
        next = index.chain_before(number);
    }
    Ok(chains)
}

/// Counts the deltas by their names.
fn read_base(store: &dyn Store, index: &Index, number: u32) -> anyhow::Result<Chain> {
    let base = Sequence::base_of(number);
    let unreadable = Chain {
        number,
        began_at: UnixMillis::default(),
        points: 0,
        bytes: index.bytes_of(number),
        state: ChainState::Closed,
    };
    Ok(match index.headers(store, &[base])?.remove(0) {
        Ok(header) => {
            let consecutive =
                (0..).zip(index.points_of(number)).take_while(|(count, point)| point.number == *count);
            Chain { began_at: header.time, points: consecutive.count() as u64, ..unreadable }
        }
        Err(bad) if bad.defect == Defect::Cold => {
            let began_at = store.written_at(&base.file().to_string()).unwrap_or_default();
            Chain { began_at, state: ChainState::Cold, ..unreadable }
        }
        Err(_) => unreadable,
    })
}

/// Reads every header, because only those say which files a point needs.
fn read_points(store: &dyn Store, index: &Index, number: u32) -> anyhow::Result<Chain> {
    let chain = read_base(store, index, number)?;
    let points = Vec::from_iter(index.points_of(number).take(chain.points as usize));
    let entries = link(index.headers(store, &points)?.into_iter(), None);
    Ok(Chain { points: restorable(&entries).flatten().count() as u64, ..chain })
}

pub(super) fn inventory_to_wire(inventory: Inventory) -> wire::ArchiveInventory {
    let to_wire = |Chain { number, began_at, points, bytes, state }| {
        let state = match state {
            ChainState::Open => wire::ChainState::Open,
            ChainState::Closed => wire::ChainState::Closed,
            ChainState::Expiring => wire::ChainState::Expiring,
            ChainState::Cold => wire::ChainState::Cold,
        };
        wire::ArchiveChain { number, began_at_ms: began_at.get(), points, bytes, state: state.into() }
    };
    wire::ArchiveInventory {
        chains: inventory.chains.into_iter().map(to_wire).collect(),
        has_retention: inventory.has_retention,
    }
}

pub(crate) fn inventory_from_wire(inventory: wire::ArchiveInventory) -> Inventory {
    let from_wire = |chain: wire::ArchiveChain| Chain {
        number: chain.number,
        began_at: UnixMillis::new(chain.began_at_ms),
        points: chain.points,
        bytes: chain.bytes,
        state: match chain.state() {
            wire::ChainState::Open => ChainState::Open,
            wire::ChainState::Closed => ChainState::Closed,
            wire::ChainState::Expiring => ChainState::Expiring,
            wire::ChainState::Cold => ChainState::Cold,
        },
    };
    Inventory::new(inventory.chains.into_iter().map(from_wire).collect(), inventory.has_retention)
}
