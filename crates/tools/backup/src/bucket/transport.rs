//! The HTTP client under `object_store`. Its own has one timeout for requests of all sizes, quotes whole responses in
//! errors, cannot complete an upload only if the key is free, and misses most errors of a completion.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use async_trait::async_trait;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use http_body_util::{BodyExt, Limited};
use hyper::header::{AUTHORIZATION, HeaderName, HeaderValue, IF_NONE_MATCH, RANGE};
use hyper::{Method, Response, StatusCode};
use md5::{Digest, Md5};
use object_store::ClientOptions;
use object_store::aws::{AwsAuthorizer, AwsCredentialProvider};
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody, HttpResponse,
    HttpResponseBody, HttpService,
};
use reqwest::{Body, Client, ClientBuilder};
use rivermark_input::pem;
use rustls::ClientConfig;

use crate::bucket::failure::{BucketFailure, causes, root_cause};
use crate::bucket::verifier::Verifier;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Outside a cloud nothing answers at a metadata address, and users should soon hear that they lack credentials.
const METADATA_TIMEOUT: Duration = Duration::from_secs(1);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);
/// A request gets one more second for each of these bytes.
const BYTES_PER_SECOND_MIN: u64 = 64 << 10;
/// Joining the parts of a large object can take minutes.
const COMPLETION_TIMEOUT: Duration = Duration::from_secs(600);
const ERROR_BYTES_MAX: usize = 64 << 10;
const ENCRYPTION_HEADERS: [&str; 3] = [
    "x-amz-server-side-encryption",
    "x-amz-server-side-encryption-aws-kms-key-id",
    "x-amz-server-side-encryption-bucket-key-enabled",
];

#[derive(Clone, Debug)]
pub(super) struct Transport {
    client: Client,
    may_replace: bool,
    /// The credentials and the region of the bucket. `None` in a client that fetches credentials.
    signer: Option<(AwsCredentialProvider, String)>,
    /// Replaces an empty token, because `object_store` reads that of a container only from a file.
    authorization: Option<HeaderValue>,
}

impl Transport {
    pub fn new(ca_bundle: Option<&Path>, may_replace: bool) -> anyhow::Result<Self> {
        let client = builder(ca_bundle)?.connect_timeout(CONNECT_TIMEOUT).build()?;
        Ok(Self { client, may_replace, signer: None, authorization: None })
    }

    /// A proxy would answer with the role of its own machine.
    pub fn for_metadata(ca_bundle: Option<&Path>) -> anyhow::Result<Self> {
        let builder = builder(ca_bundle)?.no_proxy();
        let client = builder.connect_timeout(METADATA_TIMEOUT).read_timeout(METADATA_TIMEOUT).build()?;
        Ok(Self { client, may_replace: true, signer: None, authorization: None })
    }

    pub fn with_authorization(self, token: Option<&str>) -> anyhow::Result<Self> {
        let mut header = token.map(HeaderValue::from_str).transpose().ok().context(
            "AWS_CONTAINER_AUTHORIZATION_TOKEN contains a line break or another control character: copy it again",
        )?;
        if let Some(header) = &mut header {
            header.set_sensitive(true);
        }
        Ok(Self { authorization: header, ..self })
    }

    pub fn signing_with(self, credentials: AwsCredentialProvider, region: &str) -> Self {
        Self { signer: Some((credentials, region.to_owned())), ..self }
    }

    /// Adds a header to a request that `object_store` has signed, and signs it again. Amazon refuses an unsigned `Content-MD5`.
    async fn add_header(
        &self,
        request: &mut HttpRequest,
        name: HeaderName,
        value: HeaderValue,
    ) -> Result<(), HttpError> {
        request.headers_mut().insert(name, value);
        self.sign(request).await
    }

    async fn sign(&self, request: &mut HttpRequest) -> Result<(), HttpError> {
        let Some((credentials, region)) = &self.signer else { return Ok(()) };
        let failed = |error: object_store::Error| HttpError::new(HttpErrorKind::Unknown, error);
        let credential = credentials.get_credential().await.map_err(failed)?;
        let digest = signed_digest(request);
        let authorizer = AwsAuthorizer::new(&credential, "s3", region).with_sign_payload(digest.is_some());
        authorizer.try_authorize(request, digest.as_deref()).map_err(failed)
    }

    async fn send(&self, request: HttpRequest) -> Result<HttpResponse, BucketFailure> {
        let server = request.uri().authority().map(ToString::to_string).unwrap_or_default();
        let timeout = timeout(&request);
        let is_completion = is_completion(&request);
        let request =
            request.map(|body| body.as_bytes().cloned().map_or_else(|| Body::wrap(body), Body::from));
        let mut request = reqwest::Request::try_from(request)
            .map_err(|error| BucketFailure::Unexpected(root_cause(&error)))?;
        *request.timeout_mut() = Some(timeout);
        let response = self.client.execute(request).await.map_err(|error| broken(&server, &error))?;
        let (head, body) = Response::<Body>::from(response).into_parts();
        if head.status.is_success() && !is_completion {
            let body = body.map_err(move |error| http_error(broken(&server, &error)));
            return Ok(Response::from_parts(head, HttpResponseBody::new(body)));
        }
        let body = Limited::new(body, ERROR_BYTES_MAX).collect().await.map(|body| body.to_bytes());
        let body = match body {
            Ok(body) if head.status.is_success() && !String::from_utf8_lossy(&body).contains("<Error") => {
                return Ok(Response::from_parts(head, body.into()));
            }
            Err(error) if head.status.is_success() => {
                return Err(BucketFailure::Unreachable { server, cause: root_cause(&*error) });
            }
            body => body.unwrap_or_default(),
        };
        let region = head.headers.get("x-amz-bucket-region").and_then(|region| region.to_str().ok());
        Err(BucketFailure::refused(server, head.status, region, &String::from_utf8_lossy(&body)))
    }
}

#[async_trait]
impl HttpService for Transport {
    async fn call(&self, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        if request.headers().get(AUTHORIZATION).is_some_and(HeaderValue::is_empty) {
            request.headers_mut().remove(AUTHORIZATION);
            request.headers_mut().extend(self.authorization.clone().map(|token| (AUTHORIZATION, token)));
        }
        // `object_store` sends them with the abort of an upload too, but Amazon accepts them only where an object is created.
        if request.method() == Method::DELETE && request.headers().contains_key(ENCRYPTION_HEADERS[0]) {
            for name in ENCRYPTION_HEADERS {
                request.headers_mut().remove(name);
            }
            self.sign(&mut request).await?;
        }
        if request.method() == Method::PUT && request.body().content_length() > 0 {
            let checksum = content_md5(request.body().clone()).await?;
            self.add_header(&mut request, HeaderName::from_static("content-md5"), checksum).await?;
        }
        if is_completion(&request) && !self.may_replace {
            let mut conditional = request.clone();
            self.add_header(&mut conditional, IF_NONE_MATCH, HeaderValue::from_static("*")).await?;
            match self.send(conditional).await {
                // Such a store leaves only the check that the upload has just made.
                Err(failure) if failure.has_status(StatusCode::NOT_IMPLEMENTED) => {}
                result => return result.map_err(http_error),
            }
        }
        self.send(request).await.map_err(http_error)
    }
}

impl HttpConnector for Transport {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

fn builder(ca_bundle: Option<&Path>) -> anyhow::Result<ClientBuilder> {
    let trusted = match ca_bundle {
        Some(path) => std::fs::read(path)
            .and_then(|contents| pem::certificates(&contents))
            .with_context(|| format!("cannot use {} (AWS_CA_BUNDLE)", path.display()))?,
        None => rustls_native_certs::load_native_certs().certs,
    };
    #[expect(deprecated, reason = "nodes use the same provider")]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let verifier = Verifier::new(trusted, provider.signature_verification_algorithms);
    let tls = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_no_client_auth();
    Ok(Client::builder()
        .tls_backend_preconfigured(tls)
        // A redirect would take the session token to another host, for which the signature is not valid anyway.
        .redirect(reqwest::redirect::Policy::none())
        .user_agent(concat!("rivermark/", env!("CARGO_PKG_VERSION"))))
}

/// The SHA-256 of the body from the first signature, so that a part of up to a gigabyte is not hashed twice.
fn signed_digest(request: &HttpRequest) -> Option<Vec<u8>> {
    let hex = request.headers().get("x-amz-content-sha256")?.to_str().ok()?;
    (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(hex.get(at..at + 2)?, 16).ok()).collect()
}

/// A bucket with Object Lock demands a checksum of each part. All stores know this one, unlike `x-amz-checksum-…`.
async fn content_md5(mut body: HttpRequestBody) -> Result<HeaderValue, HttpError> {
    let mut digest = Md5::new();
    while let Some(frame) = body.frame().await {
        if let Some(data) = frame?.data_ref() {
            digest.update(data);
        }
    }
    Ok(BASE64_STANDARD.encode(digest.finalize()).try_into().expect("base64 is ASCII"))
}

fn is_completion(request: &HttpRequest) -> bool {
    request.method() == Method::POST
        && request.uri().query().is_some_and(|query| query.starts_with("uploadId="))
}

fn timeout(request: &HttpRequest) -> Duration {
    if is_completion(request) {
        return COMPLETION_TIMEOUT;
    }
    let range_bytes = || {
        let (first, last) =
            request.headers().get(RANGE)?.to_str().ok()?.strip_prefix("bytes=")?.split_once('-')?;
        last.parse::<u64>().ok()?.checked_sub(first.parse().ok()?)
    };
    let bytes = range_bytes().unwrap_or(request.body().content_length() as u64);
    REQUEST_TIMEOUT + Duration::from_secs(bytes / BYTES_PER_SECOND_MIN)
}

fn broken(server: &str, error: &reqwest::Error) -> BucketFailure {
    let server = server.to_owned();
    let cause = root_cause(error);
    if error.is_connect() && causes(error).any(|cause| cause.is::<rustls::Error>()) {
        BucketFailure::Tls { server, cause }
    } else {
        BucketFailure::Unreachable {
            server,
            cause: if error.is_timeout() { "timed out".to_owned() } else { cause },
        }
    }
}

/// The kind decides whether `object_store` retries. All of our requests may be repeated.
fn http_error(failure: BucketFailure) -> HttpError {
    HttpError::new(
        if failure.is_transient() { HttpErrorKind::Request } else { HttpErrorKind::Unknown },
        failure,
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn larger_requests_get_more_time() {
        let seconds = |method: &str, uri: &str, range: &str, bytes: usize| {
            let request = hyper::Request::builder().method(method).uri(uri).header(RANGE, range);
            timeout(&request.body(vec![0; bytes].into()).unwrap()).as_secs()
        };
        assert_eq!(seconds("POST", "/key?uploads=", "", 0), 20);
        assert_eq!(seconds("PUT", "/key?partNumber=1&uploadId=a", "", 8 << 20), 148);
        assert_eq!(seconds("GET", "/key", "bytes=1048576-2097152", 0), 36);
        assert_eq!(seconds("POST", "/key?uploadId=a", "", 100), 600);
    }
}
