//! Parts and batches: the framing around encoded commands.
//!
//! A part is a few numbers and the encoded commands. A batch is a version, a stamp, and parts up to the end
//! of the bytes. The proposer joins parts without decoding them.

use bytes::Bytes;
use rivermark_types::{SessionId, Stamp, UnixMillis};

use super::reader::{DecodeError, Reader};
use super::wire::{Wire, wire_struct};
use crate::batch::{Batch, Part};
use crate::command::{Command, Route};

const BATCH_VERSION: u8 = 1;
/// The stamp begins with its epoch.
const BATCH_VERSION_WITH_EPOCH: u8 = 2;
/// The version and a stamp.
const HEADER_BYTES_MAX: usize = 1 + 5 + 10;
/// Stands in the place of a command's tag. A route follows, and then the command.
const ROUTE_TAG: u8 = 96;

/// Writes the prefix for the one command that is encoded next, and nothing for the default route.
pub fn encode_route(route: &Route, out: &mut Vec<u8>) {
    if route.slot_epoch > 0 || !route.receivers.is_empty() {
        out.push(ROUTE_TAG);
        route.encode(out);
    }
}

wire_struct! {
    Part { session, first_sequence, acknowledged_below, count, commands }
}

impl Part {
    /// Appends the encoded part, for [`BatchBuilder::push_encoded_part`] here or on another node.
    pub fn encode(&self, out: &mut Vec<u8>) {
        Wire::encode(self, out);
    }

    /// Takes a part off the front. Its commands stay encoded; see [`Part::check`].
    ///
    /// # Errors
    /// [`DecodeError`] if the bytes do not start with a part.
    pub fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Wire::decode(reader)
    }

    /// The commands, decoded one at a time. Ends after the first error.
    pub fn iter(&self) -> PartIter<'_> {
        PartIter { reader: Reader::new(&self.commands), left: self.count, route: None }
    }

    /// A copy whose commands `change` has edited. They keep their routes.
    pub fn map_commands(&self, mut change: impl FnMut(usize, &mut Command)) -> Self {
        let mut builder = PartBuilder::new(self.session, self.first_sequence, self.acknowledged_below);
        let mut commands = self.iter();
        while let Some(Ok(mut command)) = commands.next() {
            change(builder.count() as usize, &mut command);
            builder.push_routed(&commands.take_route().unwrap_or_default(), &command);
        }
        builder.finish()
    }

    /// Checks that the part holds exactly `count` commands that this build understands. A leader must check
    /// every part that another process encoded before proposing it, because apply relies on this.
    ///
    /// # Errors
    /// The first [`DecodeError`].
    pub fn check(&self) -> Result<(), DecodeError> {
        let mut iter = self.iter();
        for command in iter.by_ref() {
            command?.check_packed()?;
        }
        iter.reader.finish()
    }
}

#[derive(Debug)]
pub struct PartIter<'a> {
    reader: Reader<'a>,
    left: u32,
    route: Option<Route>,
}

impl PartIter<'_> {
    /// Takes the route of the command that was returned last. `None` stands for the default.
    pub fn take_route(&mut self) -> Option<Route> {
        self.route.take()
    }

    #[inline]
    fn read_route(&mut self) -> Result<(), DecodeError> {
        self.route = None;
        if self.reader.peek() == Some(ROUTE_TAG) {
            self.reader.byte()?;
            self.route = Some(Route::decode(&mut self.reader)?);
        }
        Ok(())
    }
}

impl Iterator for PartIter<'_> {
    type Item = Result<Command, DecodeError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.left = self.left.checked_sub(1)?;
        if let Err(error) = self.read_route() {
            self.left = 0;
            return Some(Err(error));
        }
        let command = Command::decode(&mut self.reader);
        if command.is_err() {
            self.left = 0;
        }
        Some(command)
    }
}

#[derive(Debug)]
pub struct PartBuilder {
    session: SessionId,
    first_sequence: u64,
    acknowledged_below: u64,
    count: u32,
    commands: Vec<u8>,
}

impl PartBuilder {
    pub fn new(session: SessionId, first_sequence: u64, acknowledged_below: u64) -> Self {
        Self { session, first_sequence, acknowledged_below, count: 0, commands: Vec::new() }
    }

    pub fn push(&mut self, command: &Command) {
        command.encode(&mut self.commands);
        self.count += 1;
    }

    pub fn push_routed(&mut self, route: &Route, command: &Command) {
        encode_route(route, &mut self.commands);
        self.push(command);
    }

    pub fn count(&self) -> u32 {
        self.count
    }

    /// Bytes of the commands so far.
    pub fn bytes(&self) -> usize {
        self.commands.len()
    }

    pub fn finish(self) -> Part {
        Part {
            session: self.session,
            first_sequence: self.first_sequence,
            acknowledged_below: self.acknowledged_below,
            count: self.count,
            commands: self.commands.into(),
        }
    }
}

/// Joins encoded parts into an encoded batch.
#[derive(Debug)]
pub struct BatchBuilder {
    encoded: Vec<u8>,
}

impl BatchBuilder {
    /// An empty batch with the leader's stamp.
    pub fn new(stamp: impl Into<Stamp>) -> Self {
        Self::with_capacity(stamp.into(), 0)
    }

    /// Like [`Self::new`], with capacity for encoded parts of `parts_bytes` in total. The log keeps batches in memory
    /// for a while, including their unused capacity.
    pub fn with_capacity(stamp: Stamp, parts_bytes: usize) -> Self {
        let mut encoded = Vec::with_capacity(HEADER_BYTES_MAX + parts_bytes);
        if stamp.epoch == 0 {
            encoded.push(BATCH_VERSION);
        } else {
            encoded.push(BATCH_VERSION_WITH_EPOCH);
            stamp.epoch.encode(&mut encoded);
        }
        stamp.at.encode(&mut encoded);
        Self { encoded }
    }

    /// Adds a part encoded by [`Part::encode`].
    pub fn push_encoded_part(&mut self, part: &[u8]) {
        self.encoded.extend_from_slice(part);
    }

    pub fn push_part(&mut self, part: &Part) {
        part.encode(&mut self.encoded);
    }

    pub fn bytes(&self) -> usize {
        self.encoded.len()
    }

    pub fn finish(self) -> Bytes {
        self.encoded.into()
    }
}

impl Batch {
    /// Decodes a batch. Its parts share the memory of `encoded`, and their commands stay encoded.
    ///
    /// # Errors
    /// [`DecodeError`] unless the bytes are exactly one batch.
    pub fn decode(encoded: &Bytes) -> Result<Self, DecodeError> {
        let mut reader = Reader::new(encoded);
        let stamp = Self::read_stamp(&mut reader)?;
        let mut parts = Vec::new();
        while !reader.is_empty() {
            parts.push(Part::decode(&mut reader)?);
        }
        Ok(Self { stamp, parts })
    }

    /// Decodes no more than the stamp.
    pub fn stamp_of(encoded: &Bytes) -> Option<UnixMillis> {
        Self::read_stamp(&mut Reader::new(encoded)).ok().map(|stamp| stamp.at)
    }

    fn read_stamp(reader: &mut Reader<'_>) -> Result<Stamp, DecodeError> {
        match reader.byte()? {
            BATCH_VERSION => UnixMillis::decode(reader).map(Stamp::from),
            BATCH_VERSION_WITH_EPOCH => {
                Ok(Stamp { epoch: u32::decode(reader)?, at: UnixMillis::decode(reader)? })
            }
            version => Err(DecodeError::UnknownVersion(version)),
        }
    }

    pub fn encode(&self) -> Bytes {
        let mut builder = BatchBuilder::new(self.stamp);
        for part in &self.parts {
            builder.push_part(part);
        }
        builder.finish()
    }
}
