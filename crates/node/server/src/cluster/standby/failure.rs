//! Why a request of a follower has failed.

use rivermark_commands::point::PointError;
use rivermark_protocol::ReplyError;
use rivermark_shards::Unavailable;

use crate::cluster::reply::reply_error;

pub(super) enum Failure {
    /// The follower gets it in an ordinary reply.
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
