//! Writes a backup from front to back, so that it can go into a pipe.

use std::collections::BTreeSet;
use std::io::{self, Write};

use rivermark_cluster::Topology;
use rivermark_types::{ShardId, UnixMillis};

use crate::catalog::Catalog;
use crate::frame::{Compressor, Header, Kind, PREAMBLE_BYTES, preamble};
use crate::listing::{PieceLocation, Summary, decode_listing, encoded, listings};
use crate::packing::Piece;
use crate::report::Totals;

pub(crate) struct Writer<W> {
    pub out: W,
    /// The streams of the pieces so far.
    pub catalog: Catalog,
    /// Decides the format, so it must be set before the first piece.
    pub has_values: bool,
    id: u64,
    earlier: Vec<(u64, UnixMillis)>,
    offset: u64,
}

/// The cluster state that the streams of a backup were read from.
pub(crate) struct BackupSource {
    pub moment: UnixMillis,
    pub topology: Topology,
    pub missing_shards: Vec<u32>,
    /// False for a standby that had no point.
    pub is_one_instant: bool,
    /// The pairs of shards between which an operation may be incomplete.
    pub torn: BTreeSet<(ShardId, ShardId)>,
}

impl BackupSource {
    /// The shards of which a part may be missing. The file records no other gap, and a restore and `--keep-days` must know of all.
    fn incomplete_shards(&self) -> Vec<u32> {
        let torn = self.torn.iter().flat_map(|(first, second)| [*first, *second]);
        let of_standby = self.topology.slot_owners().filter(|_| !self.is_one_instant).map(|shard| shard.id);
        let all = torn.chain(of_standby).map(ShardId::get).chain(self.missing_shards.iter().copied());
        BTreeSet::from_iter(all).into_iter().collect()
    }
}

impl<W: Write> Writer<W> {
    /// For `earlier`, see [`Summary::earlier`].
    pub fn new(out: W, id: u64, earlier: Vec<(u64, UnixMillis)>) -> Self {
        Self {
            out,
            catalog: Catalog::default(),
            has_values: false,
            id,
            earlier,
            offset: PREAMBLE_BYTES as u64,
        }
    }

    /// Returns how many bytes of records the piece lists. The pieces of one run must be in the order of keys.
    pub fn add(&mut self, run: u32, piece: &Piece) -> io::Result<u64> {
        let place = PieceLocation { file: self.earlier.len() as u32, offset: self.offset };
        if !piece.data.is_empty() {
            self.write(Kind::Piece, &piece.data)?;
        }
        let mut bytes = 0;
        for listed in decode_listing(piece.listing.clone()) {
            let mut listed = listed.map_err(io::Error::other)?;
            for span in listed.spans.iter_mut().filter(|span| span.piece == PieceLocation::ENCLOSED) {
                span.piece = place;
            }
            bytes += listed.bytes();
            self.catalog.add(run, &listed)?;
        }
        Ok(bytes)
    }

    /// Returns the size of the file, and what it holds.
    pub fn finish(&mut self, source: &BackupSource) -> io::Result<(u64, Totals)> {
        let summary = Summary {
            earlier: self.earlier.clone(),
            moment: source.moment,
            topology: source.topology.encode(),
            missing_shards: source.incomplete_shards(),
        };
        let summary_offset = self.offset;
        let mut compressor = Compressor::new()?;
        self.write(Kind::Summary, &compressor.compress(&encoded(&summary))?)?;
        let catalog = std::mem::take(&mut self.catalog);
        let mut totals = Totals::default();
        for listing in listings(catalog.streams().map(|listed| listed.inspect(|it| totals.add(it)))) {
            self.write(Kind::Listing, &compressor.compress(&listing?)?)?;
        }
        self.write(Kind::End, &summary_offset.to_le_bytes())?;
        Ok((self.offset, totals))
    }

    fn write(&mut self, kind: Kind, contents: &[u8]) -> io::Result<()> {
        if self.offset == PREAMBLE_BYTES as u64 {
            self.out.write_all(&preamble(self.id, self.has_values))?;
        }
        for bytes in [&Header::encode(self.id, self.offset, kind, contents), contents] {
            self.out.write_all(bytes)?;
            self.offset += bytes.len() as u64;
        }
        Ok(())
    }
}
