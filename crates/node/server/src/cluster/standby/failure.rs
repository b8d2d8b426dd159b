//! Why a request of a follower has failed.

use rivermark_commands::point::Setback;
use rivermark_protocol::ReplyError;
use rivermark_shards::Unavailable;

use crate::cluster::reply::reply_error;

pub(super) enum Failure {
    /// The follower gets it in an ordinary reply.
    Setback(Setback),
    Error(ReplyError),
}

impl From<Setback> for Failure {
    fn from(setback: Setback) -> Self {
        Self::Setback(setback)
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
