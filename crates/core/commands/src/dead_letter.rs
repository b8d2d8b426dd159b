//! A dead letter: the fields of an entry that a group has given up, followed by fields that say where it came from and why.

use bytes::Bytes;
use rivermark_types::EntryId;

use crate::codec::wire_struct;
use crate::command::GroupRef;
use crate::fields::Fields;

pub const STREAM: &str = "dead-letter-stream";
pub const GROUP: &str = "dead-letter-group";
pub const ID: &str = "dead-letter-id";
pub const REASON: &str = "dead-letter-reason";
pub const DELIVERIES: &str = "dead-letter-deliveries";
pub const CONSUMER: &str = "dead-letter-consumer";
/// The REASON of the last XNACK that gave one. It follows the others, and is absent otherwise.
pub const ERROR: &str = "dead-letter-error";
const ALL: [&str; 6] = [STREAM, GROUP, ID, REASON, DELIVERIES, CONSUMER];

type Pair<'a> = (&'a [u8], &'a [u8]);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    MaxDeliver,
    /// XNACK FATAL.
    Fatal,
    /// Trimming or retention removed the entry before it was finished.
    Trimmed,
}

/// The last delivery of an entry.
#[derive(Clone, Copy, Debug)]
pub struct Failure<'a> {
    pub source: &'a GroupRef,
    pub id: EntryId,
    pub reason: Reason,
    pub deliveries: u64,
    /// Empty if no consumer had the entry.
    pub consumer: &'a [u8],
    pub error: Option<&'a [u8]>,
}

/// Dead letters that a group has written to one stream while its own stream had one name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Origin {
    pub dead_letter: Bytes,
    pub stream: Bytes,
    /// The lowest and the greatest id of their jobs. They tell the group from others that have had the same names.
    pub ids: (EntryId, EntryId),
}

wire_struct! { Origin { dead_letter, stream, ids } }

impl Failure<'_> {
    /// The fields of the dead letter.
    pub fn letter(&self, entry: &[Pair<'_>]) -> Fields {
        let id = self.id.to_string();
        let deliveries = self.deliveries.to_string();
        let reason = match self.reason {
            Reason::MaxDeliver => "max-deliver",
            Reason::Fatal => "fatal",
            Reason::Trimmed => "trimmed",
        };
        let values: [&[u8]; 6] = [
            self.source.key.name(),
            self.source.group.as_bytes(),
            id.as_bytes(),
            reason.as_bytes(),
            deliveries.as_bytes(),
            self.consumer,
        ];
        let mut pairs = entry.to_vec();
        pairs.extend(ALL.map(str::as_bytes).into_iter().zip(values));
        pairs.extend(self.error.map(|error| (ERROR.as_bytes(), error)));
        Fields::from_pairs(pairs)
    }
}

/// The last value of a field, because a dead letter's own fields follow those of the entry.
pub fn value<'a>(letter: impl Iterator<Item = Pair<'a>>, field: &str) -> Option<&'a [u8]> {
    letter.filter(|(name, _)| *name == field.as_bytes()).last().map(|(_, value)| value)
}

/// How many fields the original entry has, if these are the fields of a dead letter. An entry may use the same names.
pub fn own_count<'a>(letter: impl Iterator<Item = Pair<'a>> + Clone) -> Option<usize> {
    let (last, (name, _)) = letter.clone().enumerate().last()?;
    let own = (last + usize::from(name != ERROR.as_bytes())).checked_sub(ALL.len()).filter(|own| *own > 0)?;
    letter.skip(own).take(ALL.len()).map(|(field, _)| field).eq(ALL.map(str::as_bytes)).then_some(own)
}

/// Whether an entry ends with the fields of a dead letter. Every XADD asks, so it passes over other entries at most once.
#[inline]
pub fn has_origin(entry: &Fields) -> bool {
    (entry.pairs() as usize).checked_sub(ALL.len() + 1).is_some_and(|earlier| {
        entry.iter().skip(earlier).take(2).any(|(name, _)| name == STREAM.as_bytes())
            && own_count(entry.iter()).is_some()
    })
}

/// [`job_id`] as clusters before `versions::ACCOUNTS` find it: they know no [`ERROR`], and no former names.
pub fn original_id<'a>(letter: impl Iterator<Item = Pair<'a>> + Clone, source: &GroupRef) -> Option<EntryId> {
    job_id(letter.clone(), source, &[]).filter(|_| !has_error(letter))
}

pub fn has_error<'a>(letter: impl Iterator<Item = Pair<'a>>) -> bool {
    letter.last().is_some_and(|(name, _)| name == ERROR.as_bytes())
}

/// The id of the job, if these are the fields of a dead letter from this group, under its stream's current name or a former one.
pub fn job_id<'a>(
    letter: impl Iterator<Item = Pair<'a>> + Clone,
    source: &GroupRef,
    origins: &[Origin],
) -> Option<EntryId> {
    let added = letter.clone().skip(own_count(letter)?);
    let stream = value(added.clone(), STREAM)?;
    let id = EntryId::parse(value(added.clone(), ID)?, 0).ok()?;
    let is_former = |origin: &Origin| origin.stream == stream && (origin.ids.0..=origin.ids.1).contains(&id);
    let is_of_stream = stream == source.key.name() || origins.iter().any(is_former);
    (is_of_stream && value(added, GROUP)? == source.group.as_bytes()).then_some(id)
}

/// The names of the streams that may hold a group's dead letters, each once, the current DEADLETTER last.
pub fn streams<'a>(origins: &'a [Origin], current: Option<&'a Bytes>) -> Vec<&'a Bytes> {
    let mut names = Vec::new();
    for name in origins.iter().map(|origin| &origin.dead_letter).chain(current) {
        names.retain(|earlier| *earlier != name);
        names.push(name);
    }
    names
}

/// The fields of the original entry.
pub fn original_fields(letter: &Fields) -> Fields {
    Fields::from_pairs(letter.iter().take(own_count(letter.iter()).unwrap_or(usize::MAX)))
}
