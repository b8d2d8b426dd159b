//! What the follower needs from the program that runs it.

use bytes::Bytes;
use rivermark_commands::codec::WireValue;
use rivermark_commands::point::PointError;

use crate::losses::{Cursor, Loss, Position};
use crate::messages::{open_reply, seal};
use crate::reply::{Malformed, Reply};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Site {
    Source,
    Standby,
}

/// Carries commands to any node of a site. An error reply is an error.
#[expect(async_fn_in_trait, reason = "a follower runs on one thread")]
pub trait Sites {
    type Error;

    /// Sends a command, which begins with its name.
    async fn send(&self, site: Site, command: Vec<Bytes>) -> Result<Reply, Self::Error>;

    /// Sends a command that may take long, and that no other must wait for.
    async fn send_apart(&self, site: Site, command: Vec<Bytes>) -> Result<Reply, Self::Error> {
        self.send(site, command).await
    }
}

/// Why a request of the follower has failed. The standby's last point is intact.
#[derive(Debug)]
pub enum Failure<E> {
    Site(E),
    /// The source refuses the point, or the standby does. The next step tries again.
    Point(PointError),
    /// A reply was damaged on its way. The next step tries again.
    Damaged,
    Malformed(Malformed),
    /// A point has come from another cluster, although the source has answered since. The next step tries again.
    ForeignPoint,
    /// A node of the source has missed a recovery that another one has shown. The next step tries again.
    OutdatedNode,
    /// The source may lack data that the standby has. Every later step of the session fails in the same way.
    Loss(Loss),
    /// The standby has a copy that was made key by key, and lacks the room to hold its first point beside that.
    NoRoomForFirstPoint {
        source_bytes: u64,
    },
}

impl<E> From<PointError> for Failure<E> {
    fn from(error: PointError) -> Self {
        Self::Point(error)
    }
}

impl<E> From<Malformed> for Failure<E> {
    fn from(malformed: Malformed) -> Self {
        Self::Malformed(malformed)
    }
}

pub(crate) type Done<S, T = ()> = Result<T, Failure<<S as Sites>::Error>>;

/// Sends a subcommand of XSTANDBY whose arguments are text.
pub(crate) async fn ask<S: Sites>(
    sites: &S,
    site: Site,
    subcommand: &'static str,
    arguments: Vec<String>,
) -> Done<S, Reply> {
    let mut command = vec![Bytes::from("XSTANDBY"), subcommand.into()];
    command.extend(arguments.into_iter().map(Bytes::from));
    sites.send(site, command).await.map_err(Failure::Site)
}

/// Asks the source for its position, and whether it still has the cursor's stamps.
pub(crate) async fn read_position<S: Sites>(
    sites: &S,
    cursor: &Cursor,
    databases: Option<&[u32]>,
) -> Done<S, Position> {
    let reply = ask(sites, Site::Source, "CHANGES", cursor.words()).await?;
    Ok(Position::parse(&reply, |database| is_selected(databases, database))?)
}

/// `None` selects all databases.
pub(crate) fn is_selected(databases: Option<&[u32]>, database: u32) -> bool {
    databases.is_none_or(|all| all.contains(&database))
}

/// Sends a subcommand of XSTANDBY whose request is binary. Patterns are `arguments` of their own, so that the server can check them
/// against the user's permissions.
pub(crate) async fn call<S: Sites, T: WireValue>(
    sites: &S,
    (site, subcommand): (Site, &'static str),
    request: &impl WireValue,
    arguments: &[Bytes],
) -> Done<S, T> {
    let mut command = vec![Bytes::from("XSTANDBY"), subcommand.into(), seal(request)];
    command.extend_from_slice(arguments);
    let reply = sites.send_apart(site, command).await.map_err(Failure::Site)?;
    Ok(open_reply(reply.bytes()?).ok_or(Failure::Damaged)??)
}
