//! What XSTANDBY INFO tells about a cluster.

use crate::losses::Cursor;
use crate::reply::{Malformed, Reply};
use crate::sites::{Done, Site, Sites, ask};

/// The reply to XSTANDBY INFO.
#[derive(Clone, Debug, Default)]
pub struct RoleInfo {
    pub role: Role,
    pub epoch: u64,
    pub cluster_id: String,
    pub source: CopySource,
    pub complete_at: Option<u64>,
    pub promoted_at: Option<u64>,
    pub cursor: Cursor,
    /// The point of the source that the copy equals. It is 0 while the copy is incomplete, or if it was made key by key.
    pub point: u64,
    /// Whether a restore into the source was unfinished at that point. It is `None` if the cluster's version cannot record that.
    pub has_unfinished_restore: Option<bool>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Role {
    #[default]
    Primary,
    Standby,
    Promoting,
}

/// What a standby remembers for its next follower.
#[derive(Clone, Debug, Default)]
pub struct CopySource {
    pub address: String,
    pub cluster_id: String,
    pub selection: String,
    /// The source's losses that the copy reflects. Empty if the standby may have data that is nowhere else.
    pub losses: String,
}

impl RoleInfo {
    /// Asks a site for its role.
    ///
    /// # Errors
    /// The site does not answer.
    pub async fn read<S: Sites>(sites: &S, site: Site) -> Done<S, Self> {
        Ok(Self::parse(&ask(sites, site, "INFO", Vec::new()).await?)?)
    }

    fn parse(info: &Reply) -> Result<Self, Malformed> {
        Ok(Self {
            role: match info.field("role")?.text()?.as_str() {
                "primary" => Role::Primary,
                "standby" => Role::Standby,
                _ => Role::Promoting,
            },
            epoch: info.field("epoch")?.count()?,
            cluster_id: info.field("cluster-id")?.text()?,
            source: CopySource {
                address: info.field("source")?.text()?,
                cluster_id: info.field("source-id")?.text()?,
                selection: info.field("selection")?.text()?,
                losses: info.field("losses")?.text()?,
            },
            complete_at: info.optional_count("complete-at")?,
            promoted_at: info.optional_count("promoted-at")?,
            cursor: Cursor::parse(&info.field("cursor")?.text()?).ok_or(Malformed("a cursor"))?,
            point: info.optional_count("point")?.unwrap_or(0),
            has_unfinished_restore: info.optional_count("source-restoring")?.map(|count| count > 0),
        })
    }
}
