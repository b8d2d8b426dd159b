//! Why a request about a point has failed.

use bytes::Bytes;
use rivermark_commands::codec::WireValue;
use rivermark_commands::point::PointError;
use rivermark_protocol::ReplyError;
use rivermark_shards::Unavailable;
use rivermark_standby::messages;

use crate::cluster::reply::reply_error;

pub(crate) enum Failure {
    /// The reader gets it in an ordinary reply.
    Point(PointError),
    Error(ReplyError),
}

impl From<PointError> for Failure {
    fn from(error: PointError) -> Self {
        Self::Point(error)
    }
}

impl From<ReplyError> for Failure {
    fn from(error: ReplyError) -> Self {
        Self::Error(error)
    }
}

impl From<Unavailable> for Failure {
    fn from(error: Unavailable) -> Self {
        Self::Error(reply_error(error))
    }
}

/// Encodes the reply for a follower or an archiver.
pub(crate) fn sealed<T: WireValue>(result: Result<T, Failure>) -> Result<Bytes, ReplyError> {
    Ok(messages::seal_reply(match result {
        Ok(value) => Ok(value),
        Err(Failure::Point(error)) => Err(error),
        Err(Failure::Error(error)) => return Err(error),
    }))
}
