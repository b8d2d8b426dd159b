//! A stream: its nodes, its counters, its groups, what it knows of idempotent ids.

use rivermark_types::EntryId;

use crate::error::Error;
use crate::footer::{Form, open};
use crate::group::{Group, read_group};
use crate::idempotence::{Idempotence, read_idempotence};
use crate::node::Node;
use crate::reader::{Reader, SliceReader, id_of_key};

/// What a payload holds. A stream in a file has the locations of its nodes instead of the nodes.
#[derive(Clone, Debug)]
pub struct Stream<'a, N = Node<'a>> {
    /// Its entries.
    pub nodes: Vec<N>,
    /// The greatest id ever generated.
    pub last_id: EntryId,
    /// The first live entry's id; 0-0 if there is none.
    pub first_id: EntryId,
    /// The greatest id ever deleted; 0-0 if none was, or if Redis before 7.0 did not tell.
    pub max_deleted_id: EntryId,
    /// Entries ever added. Redis before 7.0 tells how many there are.
    pub entries_added: u64,
    /// Its consumer groups.
    pub groups: Vec<Group<'a>>,
    /// `None` before Redis 8.6.
    pub idempotence: Option<Idempotence<'a>>,
}

/// The stream that Redis' DUMP made into these bytes. What was compressed in them may take so many bytes.
///
/// # Errors
/// Any [`Error`]. Entries are not looked at, but for the first live one: [`Node::entries`] tells whether they are in order.
pub fn read(payload: &[u8], decompressed_max: usize) -> Result<Stream<'_>, Error> {
    let (form, value) = open(payload)?;
    let mut reader = SliceReader::new(value, decompressed_max);
    let nodes = (0..reader.count(2)?).map(|_| read_node(&mut reader)).collect::<Result<Vec<_>, _>>()?;
    let first_id = first_id(&nodes)?;
    let stream = read_after_nodes(&mut reader, form, nodes, first_id)?;
    reader.finish()?;
    Ok(stream)
}

pub(crate) fn read_after_nodes<'a, N>(
    reader: &mut impl Reader<'a>,
    form: Form,
    nodes: Vec<N>,
    first_id: EntryId,
) -> Result<Stream<'a, N>, Error> {
    let (length, last_id) = (reader.length()?, reader.id()?);
    let (mut max_deleted_id, mut entries_added) = (EntryId::MIN, length);
    if form >= Form::Counters {
        // The first id, which the entries tell as well.
        reader.id()?;
        (max_deleted_id, entries_added) = (reader.id()?, reader.length()?);
    }
    let groups = (0..reader.count(5)?).map(|_| read_group(reader, form)).collect::<Result<_, _>>()?;
    let idempotence = if form >= Form::Idempotence { Some(read_idempotence(reader)?) } else { None };
    Ok(Stream { nodes, last_id, first_id, max_deleted_id, entries_added, groups, idempotence })
}

pub(crate) fn read_node<'a>(reader: &mut impl Reader<'a>) -> Result<Node<'a>, Error> {
    let key = reader.string()?;
    let key = key.as_ref().try_into().map_err(|_| Error::Malformed("a node's id"))?;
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
