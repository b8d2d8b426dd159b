//! Commands for one shard, encoded as they are collected.

use std::borrow::Borrow;
use std::collections::BTreeSet;

use bytes::Bytes;
use rivermark_commands::codec::PartBuilder;
use rivermark_commands::command::Route;
use rivermark_commands::{Command, Part, codec};
use rivermark_types::SessionId;
use rivermark_types::limits::{BATCH_BYTES_TARGET, BATCH_COMMANDS_MAX, COMMAND_BYTES_MAX};

use super::submitted::Unavailable;

/// Returns the source of a script or library by its hash.
pub type FindSource = Box<dyn Fn(&[u8]) -> Option<Bytes> + Send + Sync>;

/// Initial capacity, enough for a few ordinary commands.
const INITIAL_CAPACITY: usize = 512;
/// A command of the greatest size with as many bytes of sources. It still fits a message to the leader.
const WITH_SOURCES_BYTES_MAX: usize = 2 * COMMAND_BYTES_MAX;

/// Encoded commands that fit into one part.
#[derive(Debug, Default)]
pub(super) struct Piece {
    pub(super) bytes: Vec<u8>,
    pub(super) count: u32,
    /// Whether the first command consumes. Otherwise none does, so a piece is withdrawn as a whole.
    pub(super) consumes: bool,
}

#[derive(Debug, Default)]
pub struct EncodedCommands {
    full: Vec<Piece>,
    open: Piece,
    has_too_large: bool,
    pub(super) has_scripts: bool,
    pub(super) may_publish: bool,
    /// The encoded route, which precedes each command.
    prefix: Vec<u8>,
}

impl EncodedCommands {
    /// For commands that were planned for this route.
    pub fn routed(route: impl Borrow<Route>) -> Self {
        let mut encoded = Self::default();
        codec::encode_route(route.borrow(), &mut encoded.prefix);
        encoded
    }

    /// Decodes commands that will not be submitted after all.
    pub fn into_commands(self) -> Vec<Command> {
        let pieces = self.full.into_iter().chain([self.open]);
        pieces.flat_map(|piece| decode(piece.bytes.into(), piece.count)).collect()
    }

    /// # Errors
    /// The command is too large for any part, and is left out.
    pub fn try_push(&mut self, command: &Command) -> Result<(), Unavailable> {
        let consumes = command.consumes();
        if self.open.count as usize == BATCH_COMMANDS_MAX
            || consumes && self.open.count > 0 && !self.open.consumes
        {
            self.full.push(std::mem::take(&mut self.open));
        }
        let Piece { bytes, count, .. } = &mut self.open;
        let start = bytes.len();
        if start == 0 {
            bytes.reserve(INITIAL_CAPACITY);
        }
        if !self.prefix.is_empty() {
            bytes.extend_from_slice(&self.prefix);
        }
        codec::encode_command(command, bytes);
        // A backup chunk must be able to hold the largest entry plus overhead. The service that receives it enforces
        // its own limit.
        if bytes.len() - start - self.prefix.len() > COMMAND_BYTES_MAX && !matches!(command, Command::Load(_))
        {
            bytes.truncate(start);
            bytes.shrink_to_fit();
            return Err(Unavailable::CommandTooLarge);
        }
        if *count > 0 && bytes.len() > BATCH_BYTES_TARGET {
            let next = Piece { bytes: bytes.split_off(start), count: 0, consumes: false };
            self.full.push(std::mem::replace(&mut self.open, next));
        }
        self.open.count += 1;
        self.open.consumes |= consumes;
        if command.may_publish() {
            self.may_publish = true;
            self.has_scripts |= command.has_script();
        }
        Ok(())
    }

    /// # Errors
    /// One of the commands is too large for any part.
    pub(super) fn into_pieces(self) -> Result<impl Iterator<Item = Piece>, Unavailable> {
        if self.has_too_large {
            return Err(Unavailable::CommandTooLarge);
        }
        Ok(self.full.into_iter().chain(Some(self.open).filter(|open| open.count > 0)))
    }
}

/// Decodes commands that this process has encoded.
pub(super) fn decode(commands: Bytes, count: u32) -> Vec<Command> {
    as_part(commands, count).iter().map(|command| command.expect("this process has encoded it")).collect()
}

/// The commands after the first `skipped`, with their routes.
pub(super) fn skip(commands: Bytes, count: u32, skipped: usize) -> Part {
    let all = as_part(commands, count);
    let mut rest = PartBuilder::new(SessionId::NONE, 0, 0);
    let mut commands = all.iter();
    for index in 0..count as usize {
        let command = commands.next().and_then(Result::ok).expect("this process has encoded it");
        let route = commands.take_route().unwrap_or_default();
        if index >= skipped {
            rest.push_routed(&route, &command);
        }
    }
    rest.finish()
}

/// Gives the first command the sources that it lacks, and the later ones theirs as far as a part has room. Each source goes with its
/// first call. `None` if the first command still lacks one, or has become too large.
pub(super) fn with_sources(commands: &[u8], count: u32, find: &FindSource) -> Option<Vec<u8>> {
    let mut seen = BTreeSet::new();
    let mut added_bytes = 0;
    let mut is_complete = true;
    let part = as_part(Bytes::copy_from_slice(commands), count).map_commands(|index, command| {
        if index > 0 && added_bytes >= BATCH_BYTES_TARGET {
            return;
        }
        for call in command.script_calls_mut() {
            if !seen.insert(call.script.hash.clone()) || call.script.has_source() {
                continue;
            }
            let source = find(&call.script.hash);
            is_complete &= index > 0 || source.is_some();
            call.script.source = source.unwrap_or_default();
            added_bytes += call.script.source.len();
        }
    });
    (is_complete && part.commands.len() <= WITH_SOURCES_BYTES_MAX).then(|| part.commands.into())
}

fn as_part(commands: Bytes, count: u32) -> Part {
    Part { session: SessionId::NONE, first_sequence: 0, acknowledged_below: 0, count, commands }
}

impl From<Vec<Command>> for EncodedCommands {
    fn from(commands: Vec<Command>) -> Self {
        let mut encoded = Self::default();
        encoded.has_too_large = commands.iter().any(|command| encoded.try_push(command).is_err());
        encoded
    }
}

#[cfg(test)]
mod tests {
    use rivermark_commands::codec::Reader;
    use rivermark_types::{DatabaseIndex, StreamKey};

    use super::*;

    /// A command that takes this many bytes, of which there are at least 20,000.
    fn of_bytes(bytes: usize) -> Command {
        let with_name =
            |bytes| Command::Persist(StreamKey::new(DatabaseIndex::default(), vec![b'k'; bytes].into()));
        let taken = |command: Command| {
            let mut encoded = Vec::new();
            codec::encode_command(&command, &mut encoded);
            encoded.len()
        };
        (bytes - 8..bytes).map(with_name).find(|command| taken(command.clone()) == bytes).expect("one fits")
    }

    /// How many commands each piece has.
    fn counts(commands: Vec<Command>) -> Result<Vec<usize>, Unavailable> {
        let mut expected = commands.clone().into_iter();
        let mut counts = Vec::new();
        for Piece { bytes, count, .. } in EncodedCommands::from(commands).into_pieces()? {
            let bytes = bytes.into();
            let mut reader = Reader::new(&bytes);
            assert!((0..count).all(|_| codec::decode_command(&mut reader).ok() == expected.next()));
            assert!(reader.is_empty());
            counts.push(count as usize);
        }
        Ok(counts)
    }

    #[test]
    fn pieces_end_where_a_part_is_full() {
        let half = of_bytes(BATCH_BYTES_TARGET / 2);
        let small = Command::FlushAll;
        assert_eq!(counts(Vec::new()), Ok(Vec::new()));
        assert_eq!(counts(vec![small.clone(); BATCH_COMMANDS_MAX]), Ok(vec![BATCH_COMMANDS_MAX]));
        assert_eq!(counts(vec![small.clone(); BATCH_COMMANDS_MAX + 1]), Ok(vec![BATCH_COMMANDS_MAX, 1]));
        assert_eq!(counts(vec![half.clone(), half.clone()]), Ok(vec![2]));
        assert_eq!(counts(vec![half.clone(), half, small.clone(), small.clone()]), Ok(vec![2, 2]));
        assert_eq!(counts(vec![small.clone(), of_bytes(COMMAND_BYTES_MAX), small]), Ok(vec![1, 1, 1]));
    }

    #[test]
    fn an_oversized_command_fails_the_whole_submission() {
        let commands = vec![Command::FlushAll, of_bytes(COMMAND_BYTES_MAX + 1), Command::FlushAll];
        assert_eq!(counts(commands), Err(Unavailable::CommandTooLarge));
    }

    #[test]
    fn the_commands_of_a_pipeline_are_refused_one_by_one() {
        let mut encoded = EncodedCommands::default();
        let pushed = [Command::FlushAll, of_bytes(COMMAND_BYTES_MAX + 1), Command::FlushAll]
            .map(|it| encoded.try_push(&it));
        assert_eq!(pushed, [Ok(()), Err(Unavailable::CommandTooLarge), Ok(())]);
        assert_eq!((encoded.open.count, encoded.open.bytes.len()), (2, 2));
    }
}
