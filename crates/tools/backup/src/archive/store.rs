//! Where the files of an archive are: in a directory, or in a bucket. All calls block.

use std::fs::{self, DirBuilder, File};
use std::io::{self, Read, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, anyhow, ensure};
use bytes::Bytes;
use rivermark_types::UnixMillis;

use crate::bucket::{Prefix, is_url};
use crate::destination::Destination;

pub(super) trait Store: Send + Sync {
    /// The names and sizes of all files, or at least of those whose names sort after this text.
    fn list(&self, after: Option<&str>) -> anyhow::Result<Vec<(String, u64)>>;

    /// The first bytes of a file. `None` if it does not exist.
    fn read(&self, name: &str, bytes_max: u64) -> anyhow::Result<Option<Bytes>>;

    /// The file appears only when it is complete and durable. It may exist even after an error.
    fn create(&self, name: &str, contents: &Bytes) -> anyhow::Result<()>;

    /// Whether `create` is known never to replace a file. To find that out, it may write this file, of this size, again.
    fn refuses_overwrites(&self, _name: &str, _bytes: u64) -> bool {
        true
    }

    /// Succeeds if the file does not exist.
    fn delete(&self, name: &str) -> anyhow::Result<()>;

    /// For a file that cannot be read. `None` if the store does not say.
    fn written_at(&self, _name: &str) -> Option<UnixMillis> {
        None
    }
}

/// Returns the store, and one name for it however the location was written.
pub(super) fn open(location: &Path) -> anyhow::Result<(Arc<dyn Store>, String)> {
    if is_url(location) {
        let prefix = Prefix::at(location).with_context(|| format!("cannot use {}", location.display()))?;
        return Ok((Arc::new(prefix), name_of(location)));
    }
    ensure_is_path(location)?;
    let path = location.canonicalize().with_context(|| format!("cannot use {}", location.display()))?;
    ensure!(
        path.is_dir(),
        "{} is a file, and an archive is a directory or s3://BUCKET/PREFIX",
        location.display()
    );
    let name = name_of(&path);
    Ok((Arc::new(Directory(path)), name))
}

pub(super) fn name_of(location: &Path) -> String {
    location.display().to_string().trim_end_matches('/').to_owned()
}

/// Returns whether there was anything to create.
pub(super) fn create_directory(location: &Path) -> anyhow::Result<bool> {
    if is_url(location) || location.exists() {
        return Ok(false);
    }
    ensure_is_path(location)?;
    let create = || {
        DirBuilder::new().recursive(true).mode(0o700).create(location)?;
        File::open(location.join(".."))?.sync_all()
    };
    create().map(|()| true).with_context(|| format!("cannot create the directory {}", location.display()))
}

/// A mistyped URL would otherwise become a local directory, and nobody would notice until the machine is lost.
fn ensure_is_path(location: &Path) -> anyhow::Result<()> {
    let text = location.to_string_lossy();
    let has_scheme = text.split('/').next().is_some_and(|first| first.contains(':'));
    ensure!(
        !has_scheme && text != "-",
        "{text} is neither a directory nor s3://BUCKET/PREFIX. For a directory of that name, write ./{text}"
    );
    Ok(())
}

struct Directory(PathBuf);

impl Store for Directory {
    fn list(&self, after: Option<&str>) -> anyhow::Result<Vec<(String, u64)>> {
        let mut files = Vec::new();
        // A directory that is gone has lost its files, and the next write says what to do.
        for entry in unless_missing(fs::read_dir(&self.0))?.into_iter().flatten() {
            let entry = entry?;
            let name = entry.file_name().to_string_lossy().into_owned();
            if Some(name.as_str()) > after
                && let Some(metadata) = unless_missing(entry.path().metadata())?
            {
                files.push((name, metadata.len()));
            }
        }
        Ok(files)
    }

    fn read(&self, name: &str, bytes_max: u64) -> anyhow::Result<Option<Bytes>> {
        let Some(file) = unless_missing(File::open(self.0.join(name)))? else { return Ok(None) };
        let mut bytes = Vec::new();
        file.take(bytes_max).read_to_end(&mut bytes)?;
        Ok(Some(bytes.into()))
    }

    fn create(&self, name: &str, contents: &Bytes) -> anyhow::Result<()> {
        // An error that names the file or a temporary one would be a new one for the log at each attempt.
        let without_name = |error: anyhow::Error| match error.downcast_ref::<io::Error>().map(io::Error::kind)
        {
            Some(io::ErrorKind::NotFound) => anyhow!("its directory is gone. Create or mount it again"),
            Some(kind) => anyhow!("{kind}"),
            None => error,
        };
        let mut file = Destination::open(&self.0.join(name), false).map_err(without_name)?;
        file.write_all(contents)?;
        Ok(file.publish()?)
    }

    fn delete(&self, name: &str) -> anyhow::Result<()> {
        Ok(unless_missing(fs::remove_file(self.0.join(name))).map(drop)?)
    }
}

fn unless_missing<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}

impl Store for Prefix {
    fn list(&self, after: Option<&str>) -> anyhow::Result<Vec<(String, u64)>> {
        Self::list(self, after)
    }

    fn read(&self, name: &str, bytes_max: u64) -> anyhow::Result<Option<Bytes>> {
        Self::read(self, name, bytes_max)
    }

    fn create(&self, name: &str, contents: &Bytes) -> anyhow::Result<()> {
        Self::create(self, name, contents)
    }

    fn delete(&self, name: &str) -> anyhow::Result<()> {
        Self::delete(self, name)
    }

    fn refuses_overwrites(&self, name: &str, bytes: u64) -> bool {
        Self::refuses_overwrites(self, name, bytes)
    }

    fn written_at(&self, name: &str) -> Option<UnixMillis> {
        Self::written_at(self, name)
    }
}
