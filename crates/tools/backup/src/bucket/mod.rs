//! Backups in a bucket of S3, or of a store with the same API.
//!
//! `object.rs` opens an `s3://` URL (`url.rs`) with what the environment says (`settings.rs`). `upload.rs` writes the object
//! and `ranges.rs` reads it. Both block, as files do, while their requests run in the background (`background.rs`).
//! `prefix.rs` has the many small objects of an archive.

mod background;
mod failure;
mod object;
mod prefix;
mod ranges;
mod settings;
mod transport;
mod upload;
mod url;
mod verifier;

pub(crate) use failure::{is_cold, root_cause};
pub(crate) use object::Object;
pub(crate) use prefix::Prefix;
pub(crate) use ranges::RangedReader;
pub(crate) use upload::Upload;
pub(crate) use url::is_url;
