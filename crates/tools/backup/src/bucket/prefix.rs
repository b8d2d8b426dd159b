//! The objects whose keys begin with a prefix and a slash, as the files of a directory. Each is written by one request.

use std::path::Path;

use bytes::Bytes;
use hyper::StatusCode;
use object_store::path::Path as Key;
use object_store::{ObjectStoreExt, PutMode};

use crate::bucket::background::Task;
use crate::bucket::failure::BucketFailure;
use crate::bucket::object::Object;

/// The key of the object is the prefix.
pub(crate) struct Prefix(Object);

impl Prefix {
    /// The URL may end with a slash, or name only the bucket.
    pub fn at(url: &Path) -> anyhow::Result<Self> {
        let inside = Object::at(&url.join("object"), false)?;
        let mut parts: Vec<_> = inside.key.parts().collect();
        parts.pop();
        Ok(Self(Object { key: Key::from_iter(parts), ..inside.clone() }))
    }

    /// The names and sizes.
    pub fn list(&self) -> anyhow::Result<Vec<(String, u64)>> {
        let Object { store, key, .. } = self.0.clone();
        let listing = Task::spawn(async move { store.list_with_delimiter(Some(&key)).await }).wait();
        let objects = listing.map_err(BucketFailure::from)?.objects.into_iter();
        Ok(objects.filter_map(|object| Some((object.location.filename()?.to_owned(), object.size))).collect())
    }

    /// `None` if the object does not exist.
    pub fn read(&self, name: &str, bytes_max: u64) -> anyhow::Result<Option<Bytes>> {
        match Task::spawn(self.object(name).get(0..bytes_max, None)).wait() {
            Ok((bytes, _)) => Ok(Some(bytes)),
            Err(failure) if failure.has_status(StatusCode::RANGE_NOT_SATISFIABLE) => Ok(Some(Bytes::new())),
            Err(failure) if failure.has_code("NoSuchKey") => Ok(None),
            Err(failure) => Err(failure.into()),
        }
    }

    /// Fails if the object exists.
    pub fn create(&self, name: &str, contents: &Bytes) -> anyhow::Result<()> {
        let put = |mode: PutMode| {
            let (Object { store, key, .. }, contents) = (self.object(name), contents.clone());
            let put = Task::spawn(async move { store.put_opts(&key, contents.into(), mode.into()).await });
            put.wait().map(drop).map_err(BucketFailure::from)
        };
        match put(PutMode::Create) {
            Err(failure) if failure.has_status(StatusCode::NOT_IMPLEMENTED) => {
                anyhow::ensure!(self.read(name, 1)?.is_none(), "the object exists");
                Ok(put(PutMode::Overwrite)?)
            }
            result => Ok(result?),
        }
    }

    pub fn delete(&self, name: &str) -> anyhow::Result<()> {
        let Object { store, key, .. } = self.object(name);
        match Task::spawn(async move { store.delete(&key).await }).wait().map_err(BucketFailure::from) {
            Err(failure) if failure.has_code("NoSuchKey") => Ok(()),
            result => Ok(result?),
        }
    }

    fn object(&self, name: &str) -> Object {
        Object { key: Key::from_iter(self.0.key.parts().chain([name.into()])), ..self.0.clone() }
    }
}
