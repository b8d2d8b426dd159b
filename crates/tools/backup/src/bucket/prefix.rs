//! The objects whose keys begin with a prefix and a slash, as the files of a directory. Each is written by one request.

use std::path::{Path, PathBuf};

use bytes::Bytes;
use futures_util::TryStreamExt;
use hyper::StatusCode;
use object_store::path::Path as Key;
use object_store::{ObjectStoreExt, PutMode};
use parking_lot::Mutex;
use rivermark_types::UnixMillis;

use crate::bucket::background::Task;
use crate::bucket::failure::BucketFailure;
use crate::bucket::object::Object;

pub(crate) struct Prefix {
    /// That of an object inside.
    url: PathBuf,
    key: Key,
    client: Mutex<Object>,
}

impl Prefix {
    /// The URL may end with a slash, or name only the bucket.
    pub fn at(url: &Path) -> anyhow::Result<Self> {
        let url = url.join("object");
        let inside = Object::at(&url, false)?;
        let key = inside.key.parent().unwrap_or_default();
        Ok(Self { url, key, client: Mutex::new(inside) })
    }

    /// The names and sizes.
    pub fn list(&self, after: Option<&str>) -> anyhow::Result<Vec<(String, u64)>> {
        let list = |Object { store, key: offset, .. }| {
            let prefix = self.key.clone();
            let is_whole = after.is_none();
            async move {
                if is_whole {
                    return Ok(store.list_with_delimiter(Some(&prefix)).await?.objects);
                }
                let mut objects: Vec<_> =
                    store.list_with_offset(Some(&prefix), &offset).try_collect().await?;
                objects.retain(|object| object.location.parent().as_ref() == Some(&prefix));
                Ok(objects)
            }
        };
        let objects = self.request(after.unwrap_or("object"), list)?.into_iter();
        Ok(objects.filter_map(|object| Some((object.location.filename()?.to_owned(), object.size))).collect())
    }

    /// `None` if the object does not exist.
    pub fn read(&self, name: &str, bytes_max: u64) -> anyhow::Result<Option<Bytes>> {
        match self.request(name, |object| object.get(0..bytes_max, None)) {
            Ok((bytes, _)) => Ok(Some(bytes)),
            Err(failure) if failure.has_status(StatusCode::RANGE_NOT_SATISFIABLE) => Ok(Some(Bytes::new())),
            Err(failure) if failure.has_code("NoSuchKey") => Ok(None),
            Err(failure) => Err(failure.into()),
        }
    }

    /// Fails if the object exists, unless the store ignores conditional writes.
    pub fn create(&self, name: &str, contents: &Bytes) -> anyhow::Result<()> {
        match self.put(name, contents, &PutMode::Create) {
            Err(failure) if failure.has_status(StatusCode::NOT_IMPLEMENTED) => {
                anyhow::ensure!(self.read(name, 1)?.is_none(), "the object exists");
                Ok(self.put(name, contents, &PutMode::Overwrite)?)
            }
            result => Ok(result?),
        }
    }

    /// Tries to create an object that exists, with the contents that it has. So nothing changes either way.
    pub fn refuses_overwrites(&self, name: &str, bytes: u64) -> bool {
        let Ok(Some(contents)) = self.read(name, bytes + 1) else { return false };
        contents.len() as u64 == bytes
            && self
                .put(name, &contents, &PutMode::Create)
                .is_err_and(|it| it.has_status(StatusCode::PRECONDITION_FAILED))
    }

    pub fn delete(&self, name: &str) -> anyhow::Result<()> {
        match self.request(name, |Object { store, key, .. }| async move { Ok(store.delete(&key).await?) }) {
            Err(failure) if failure.has_code("NoSuchKey") => Ok(()),
            result => Ok(result?),
        }
    }

    pub fn written_at(&self, name: &str) -> Option<UnixMillis> {
        let meta = self
            .request(name, |Object { store, key, .. }| async move { Ok(store.head(&key).await?) })
            .ok()?;
        meta.last_modified.timestamp_millis().try_into().ok().map(UnixMillis::new)
    }

    fn put(&self, name: &str, contents: &Bytes, mode: &PutMode) -> Result<(), BucketFailure> {
        self.request(name, |Object { store, key, .. }| {
            let payload = contents.clone().into();
            let options = mode.clone().into();
            async move { Ok(store.put_opts(&key, payload, options).await.map(drop)?) }
        })
    }

    /// After a refusal, reads the credentials again and repeats the request, because an agent may have renewed them.
    fn request<T: Send + 'static, F: Future<Output = Result<T, BucketFailure>> + Send + 'static>(
        &self,
        name: &str,
        request: impl Fn(Object) -> F,
    ) -> Result<T, BucketFailure> {
        let key = Key::from_iter(self.key.parts().chain([name.into()]));
        let send = |client: Object| Task::spawn(request(Object { key: key.clone(), ..client })).wait();
        let client = self.client.lock().clone();
        match send(client.clone()) {
            Err(failure) if failure.may_be_outdated_login() => match client.renewed(&self.url) {
                Ok(renewed) => {
                    self.client.lock().clone_from(&renewed);
                    send(renewed)
                }
                Err(error) => {
                    Err(BucketFailure::NotRenewed { refusal: failure.cause(), cause: format!("{error:#}") })
                }
            },
            result => result,
        }
    }
}
