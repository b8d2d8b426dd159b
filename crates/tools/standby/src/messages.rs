//! The requests of XSTANDBY POINT, READ, STAGE and COMMIT, and their replies. Each is one binary string with a checksum.

use bytes::Bytes;
use rivermark_commands::codec::{Reader, WireValue, wire_enum, wire_struct};
use rivermark_commands::command::Fragment;
use rivermark_commands::outcome::Losses;
use rivermark_commands::point::{PointError, PreviousState, Selection};
use rivermark_types::{ShardId, Slot, StreamKey, UnixMillis};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PointRequest {
    /// The same for all followers of one standby. The source keeps two points for each reader.
    pub reader: u64,
    /// The point that the standby has, or 0.
    pub previous: u64,
    pub selection: Selection,
    /// How many attempts in a row have failed. Each makes the source try harder, at more cost to its clients.
    pub failures: u32,
    /// If set, no point is taken, and the source only keeps this one for longer.
    pub keep: Option<u64>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Point {
    pub id: u64,
    /// The source's cluster id, as XSTANDBY INFO prints it.
    pub cluster_id: Bytes,
    /// On the source's clock.
    pub time: UnixMillis,
    /// How long the source's writes have waited for it.
    pub paused_us: u64,
    pub stored_bytes: u64,
    pub shards: Vec<PointShard>,
    /// What the writes in transit between shards add to the point. Only a promotion applies it, because their entries' ids are not final.
    pub completion: Vec<Fragment>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PointShard {
    pub shard: ShardId,
    pub slots: Vec<(Slot, Slot)>,
    pub previous: PreviousState,
    pub losses: Losses,
}

/// The reply has the standby's shards that have staged something.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StageRequest {
    /// Of the role that XSTANDBY FOLLOW has assigned.
    pub epoch: u64,
    pub point: u64,
    pub change: StagedChange,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StagedChange {
    Hidden(Vec<Fragment>),
    /// For an incomplete copy, where the edits take effect at once.
    Direct(Vec<Fragment>),
    /// A copy of a key under another name. Nothing is staged if the two are in different shards.
    Copy(StreamKey, StreamKey),
    /// Like `Hidden`, but even a full standby takes them, because the point frees more than they need.
    Shrinking(Vec<Fragment>),
    /// What is staged for this earlier point, which the source has given up. It must be the first change.
    Resume(u64),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommitRequest {
    pub follower: u64,
    pub point: u64,
    pub time: UnixMillis,
    /// How long ago the point was asked for.
    pub lag_ms: u64,
    pub completion: Vec<Fragment>,
    pub staged: Vec<ShardId>,
}

/// A reply: the encoded result, or why there is none.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Reply {
    Done(Bytes),
    Failed(PointError),
}

wire_struct! {
    PointRequest { reader, previous, selection, failures, keep }
    Point { id, cluster_id, time, paused_us, stored_bytes, shards, completion }
    PointShard { shard, slots, previous, losses }
    StageRequest { epoch, point, change }
    CommitRequest { follower, point, time, lag_ms, completion, staged }
}
wire_enum! { StagedChange { 0 => Hidden(fragments), 1 => Direct(fragments), 2 => Copy(from, to), 3 => Shrinking(fragments), 4 => Resume(point) } }
wire_enum! { Reply { 0 => Done(encoded), 1 => Failed(error) } }

const CHECKSUM_BYTES: usize = size_of::<u32>();

/// The encoding of a value, followed by its CRC-32C.
pub fn seal(value: &impl WireValue) -> Bytes {
    let mut out = Vec::new();
    value.encode(&mut out);
    out.extend_from_slice(&crc32c::crc32c(&out).to_le_bytes());
    out.into()
}

/// Decodes a sealed message. `None` if the bytes are damaged.
pub fn open<T: WireValue>(sealed: &Bytes) -> Option<T> {
    let encoded = sealed.slice(..sealed.len().checked_sub(CHECKSUM_BYTES)?);
    if sealed[encoded.len()..] == crc32c::crc32c(&encoded).to_le_bytes() { decode(&encoded) } else { None }
}

/// Decodes the completion that a standby has stored with its point.
pub fn open_completion(stored: &[u8]) -> Option<Vec<Fragment>> {
    if stored.is_empty() { Some(Vec::new()) } else { open(&Bytes::copy_from_slice(stored)) }
}

pub fn seal_reply<T: WireValue>(result: Result<T, PointError>) -> Bytes {
    seal(&result.map_or_else(Reply::Failed, |value| {
        let mut encoded = Vec::new();
        value.encode(&mut encoded);
        Reply::Done(encoded.into())
    }))
}

pub fn open_reply<T: WireValue>(sealed: &Bytes) -> Option<Result<T, PointError>> {
    match open(sealed)? {
        Reply::Done(encoded) => decode(&encoded).map(Ok),
        Reply::Failed(error) => Some(Err(error)),
    }
}

fn decode<T: WireValue>(encoded: &Bytes) -> Option<T> {
    let mut reader = Reader::new(encoded);
    T::decode(&mut reader).ok().filter(|_| reader.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_flipped_bit_and_every_cut_of_a_reply_is_noticed() {
        let point = Point { id: 7, cluster_id: "east".into(), ..Point::default() };
        let sealed = seal_reply(Ok(point.clone()));
        assert_eq!(open_reply(&sealed), Some(Ok(point)));
        for bit in 0..sealed.len() * 8 {
            let mut damaged = sealed.to_vec();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(open_reply::<Point>(&damaged.into()), None);
            assert_eq!(open_reply::<Point>(&sealed.slice(..bit / 8)), None);
        }
    }
}
