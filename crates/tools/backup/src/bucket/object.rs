//! An object, with a client for its bucket.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::anyhow;
use bytes::Bytes;
use object_store::aws::{AmazonS3, AmazonS3Builder, AwsCredentialProvider};
use object_store::multipart::MultipartStore;
use object_store::path::Path as Key;
use object_store::{BackoffConfig, GetOptions, ObjectMeta, ObjectStore, RetryConfig};
use parking_lot::Mutex;

use crate::bucket::background::Task;
use crate::bucket::failure::BucketFailure;
use crate::bucket::settings::{Credentials, NO_CREDENTIALS, Settings, amazon_host};
use crate::bucket::transport::Transport;
use crate::bucket::url;

const BACKOFF: BackoffConfig = BackoffConfig {
    init_backoff: Duration::from_millis(250),
    max_backoff: Duration::from_secs(10),
    base: 3.,
};
const ROLE_ATTEMPTS_MAX: usize = 3;

/// The hundreds of files of a chain share their connections and credentials.
static CLIENTS: Mutex<BTreeMap<(String, bool), Arc<dyn Store>>> = Mutex::new(BTreeMap::new());

pub(super) trait Store: ObjectStore + MultipartStore {}
impl<T: ObjectStore + MultipartStore> Store for T {}

#[derive(Clone)]
pub(crate) struct Object {
    pub(super) store: Arc<dyn Store>,
    pub(super) key: Key,
    /// Whether an upload may replace an object that has this key.
    pub(super) may_replace: bool,
}

impl Object {
    /// Sends no request to the bucket yet.
    pub fn at(url: &Path, may_replace: bool) -> anyhow::Result<Self> {
        let (bucket, key) = url::parse(url)?;
        let mut clients = CLIENTS.lock();
        let id = (bucket, may_replace);
        if !clients.contains_key(&id) {
            clients.insert(id.clone(), Arc::new(client(&id.0, &Settings::from_environment()?, may_replace)?));
        }
        Ok(Self { store: Arc::clone(&clients[&id]), key, may_replace })
    }

    /// The object at its URL, with a client that has read the variables and files later than this one's.
    pub(super) fn renewed(&self, url: &Path) -> anyhow::Result<Self> {
        CLIENTS.lock().retain(|_, client| !Arc::ptr_eq(client, &self.store));
        Self::at(url, self.may_replace)
    }

    /// The range may reach beyond the end. With an `e_tag`, no other version of the object is accepted.
    pub(super) async fn get(
        self,
        range: Range<u64>,
        e_tag: Option<String>,
    ) -> Result<(Bytes, ObjectMeta), BucketFailure> {
        let options = GetOptions { range: Some(range.into()), if_match: e_tag, ..GetOptions::default() };
        let response = self.store.get_opts(&self.key, options).await?;
        let meta = response.meta.clone();
        let expected = response.range.end - response.range.start;
        let bytes = response.bytes().await?;
        if bytes.len() as u64 != expected {
            return Err(BucketFailure::Unexpected(format!("{} bytes instead of {expected}", bytes.len())));
        }
        Ok((bytes, meta))
    }

    #[cfg(test)]
    pub(super) fn in_memory() -> Self {
        Self { store: Arc::new(object_store::memory::InMemory::new()), key: "key".into(), may_replace: false }
    }
}

fn client(bucket: &str, settings: &Settings, may_replace: bool) -> anyhow::Result<AmazonS3> {
    let transport = Transport::new(settings.ca_bundle.as_deref(), may_replace)?;
    let builder = AmazonS3Builder::new().with_bucket_name(bucket).with_region(&settings.region);
    let credentials = credentials(builder.clone(), settings, &transport)?;
    // Amazon's certificates cover one label in front of its host names.
    let is_label = bucket.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'));
    let host = amazon_host("s3", &settings.region);
    let builder = match &settings.endpoint {
        Some(endpoint) => builder.with_endpoint(endpoint),
        None if is_label => {
            builder.with_virtual_hosted_style_request(true).with_endpoint(format!("https://{bucket}.{host}"))
        }
        None => builder.with_endpoint(format!("https://{host}")),
    };
    let builder =
        settings.encryption.iter().fold(builder, |builder, (key, value)| builder.with_config(*key, value));
    let transport = transport.signing_with(Arc::clone(&credentials), &settings.region);
    let builder = builder.with_credentials(credentials).with_http_connector(transport);
    // Some stores, such as Google's, cannot delete several objects in one request.
    Ok(builder.with_disable_bulk_delete(true).with_retry(retries(settings.attempts)).build()?)
}

/// The provider comes from a client of its own, which gives up sooner than the one for the bucket.
fn credentials(
    builder: AmazonS3Builder,
    settings: &Settings,
    transport: &Transport,
) -> anyhow::Result<AwsCredentialProvider> {
    let (options, transport) = match &settings.credentials {
        Credentials::Keys(options) | Credentials::WebIdentity(options) => (options, transport.clone()),
        Credentials::Metadata(options) => (options, Transport::for_metadata(settings.ca_bundle.as_deref())?),
        Credentials::Container { options, token } => (
            options,
            Transport::for_metadata(settings.ca_bundle.as_deref())?.with_authorization(token.as_deref())?,
        ),
    };
    let builder = options.iter().fold(builder, |builder, (key, value)| builder.with_config(*key, value));
    let builder =
        builder.with_http_connector(transport).with_retry(retries(settings.attempts.min(ROLE_ATTEMPTS_MAX)));
    let provider = Arc::clone(builder.build()?.credentials());
    Task::spawn(async move { provider.get_credential().await.map(|_| provider) }).wait().map_err(|error| {
        anyhow!("{NO_CREDENTIALS}. Asking for a role failed: {}", BucketFailure::from(error).cause())
    })
}

fn retries(attempts: usize) -> RetryConfig {
    // Each attempt has its own timeout. One for all of them would leave a large part without a second attempt.
    RetryConfig { backoff: BACKOFF, max_retries: attempts - 1, retry_timeout: Duration::MAX }
}
