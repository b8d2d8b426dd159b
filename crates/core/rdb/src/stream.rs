//! A stream: its nodes, counters, groups and idempotent ids.

use rivermark_types::EntryId;

use crate::error::Error;
use crate::footer::{Encoding, split_payload};
use crate::group::{Group, read_group};
use crate::idempotence::{Idempotence, read_idempotence};
use crate::node::Node;
use crate::reader::{Reader, SliceReader, id_of_key};

/// The stream in a payload. A stream in a file has the locations of its nodes instead of the nodes.
#[derive(Clone, Debug)]
pub struct Stream<'a, N = Node<'a>> {
    /// The stream's entries.
    pub nodes: Vec<N>,
    /// The greatest id ever generated.
    pub last_id: EntryId,
    /// The first live entry's id; 0-0 if there is none.
    pub first_id: EntryId,
    /// The greatest id ever deleted; 0-0 if none was, or before Redis 7.0, which does not record it.
    pub max_deleted_id: EntryId,
    /// The total number of entries ever added. Before Redis 7.0, the stream's length.
    pub entries_added: u64,
    pub groups: Vec<Group<'a>>,
    /// `None` before Redis 8.6.
    pub idempotence: Option<Idempotence<'a>>,
}

/// Parses a payload of Redis's DUMP. Its compressed strings may expand to at most `decompressed_max` bytes in total.
///
/// # Errors
/// Any [`Error`]. Entries are parsed only up to the first live one; [`Node::entries`] reports errors in the others.
pub fn read(payload: &[u8], decompressed_max: usize) -> Result<Stream<'_>, Error> {
    let (encoding, value) = split_payload(payload)?;
    let mut reader = SliceReader::new(value, decompressed_max);
    let nodes = (0..reader.count(2)?).map(|_| read_node(&mut reader)).collect::<Result<Vec<_>, _>>()?;
    let first_id = first_id(&nodes)?;
    let stream = read_after_nodes(&mut reader, encoding, nodes, first_id)?;
    reader.finish()?;
    Ok(stream)
}

pub(crate) fn read_after_nodes<'a, N>(
    reader: &mut impl Reader<'a>,
    encoding: Encoding,
    nodes: Vec<N>,
    first_id: EntryId,
) -> Result<Stream<'a, N>, Error> {
    let length = reader.length()?;
    let last_id = reader.id()?;
    let mut max_deleted_id = EntryId::MIN;
    let mut entries_added = length;
    if encoding >= Encoding::Counters {
        // Skip the first id, which is derived from the entries.
        reader.id()?;
        (max_deleted_id, entries_added) = (reader.id()?, reader.length()?);
    }
    let groups = (0..reader.count(5)?).map(|_| read_group(reader, encoding)).collect::<Result<_, _>>()?;
    let idempotence = if encoding >= Encoding::Idempotence { Some(read_idempotence(reader)?) } else { None };
    Ok(Stream { nodes, last_id, first_id, max_deleted_id, entries_added, groups, idempotence })
}

pub(crate) fn read_node<'a>(reader: &mut impl Reader<'a>) -> Result<Node<'a>, Error> {
    let key = reader.string()?;
    let key = key.as_ref().try_into().map_err(|_| Error::Malformed("a stream node's base id"))?;
    Ok(Node { id: id_of_key(key), listpack: reader.string()? })
}

fn first_id(nodes: &[Node<'_>]) -> Result<EntryId, Error> {
    for node in nodes {
        for entry in node.entries()? {
            let entry = entry?;
            if !entry.is_deleted {
                return Ok(entry.id);
            }
        }
    }
    Ok(EntryId::MIN)
}
