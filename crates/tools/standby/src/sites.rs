//! What the follower needs from the program that runs it.

use bytes::Bytes;
use rivermark_commands::codec::WireValue;
use rivermark_commands::point::PointError;

use crate::messages::{open_reply, seal};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Site {
    Source,
    Standby,
}

/// The right to write to the standby, from XSTANDBY FOLLOW.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Registration {
    pub follower: u64,
    pub epoch: u64,
}

/// From the standby's XSTANDBY INFO.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CopyState {
    /// 0 if it has none.
    pub point: u64,
    pub is_complete: bool,
}

#[expect(async_fn_in_trait, reason = "a follower runs on one thread")]
pub trait Sites {
    type Error;

    /// Sends XSTANDBY with these arguments, and returns the string in its reply.
    async fn send(&self, site: Site, arguments: Vec<Bytes>) -> Result<Bytes, Self::Error>;

    /// With `is_new`, the follower takes another id. The standby then drops what is staged, and refuses what is still on its way.
    async fn register(&self, is_new: bool) -> Result<Registration, Self::Error>;

    async fn copy_state(&self) -> Result<CopyState, Self::Error>;

    /// Fails unless the source is the cluster with this id, and has lost nothing up to now that the standby may have.
    async fn verify_source(&self, cluster_id: &[u8]) -> Result<(), Self::Error>;
}

/// Why no point was committed.
#[derive(Debug)]
pub enum Failure<E> {
    Site(E),
    /// The next step tries again.
    Point(PointError),
    /// A reply was damaged on its way. The next step tries again.
    Damaged,
}

impl<E> From<PointError> for Failure<E> {
    fn from(error: PointError) -> Self {
        Self::Point(error)
    }
}

/// The patterns are arguments of their own, so that the server can check them against the user's permissions.
pub(crate) async fn call<S: Sites, T: WireValue>(
    sites: &S,
    (site, subcommand): (Site, &'static str),
    request: &impl WireValue,
    patterns: &[Bytes],
) -> Result<T, Failure<S::Error>> {
    let arguments = [subcommand.into(), seal(request)].into_iter().chain(patterns.iter().cloned());
    let reply = sites.send(site, arguments.collect()).await.map_err(Failure::Site)?;
    Ok(open_reply(&reply).ok_or(Failure::Damaged)??)
}
