//! Loads a stream from a backup, piece by piece.

use bytes::Bytes;
use rivermark_types::StreamKey;

use crate::codec::wire_struct;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Load {
    pub key: StreamKey,
    pub piece: Bytes,
}

wire_struct! {
    Load { key, piece }
}
