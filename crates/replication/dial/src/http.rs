//! A single HTTP request to a node.

use std::time::Duration;

use anyhow::Context;
use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper::header::{AUTHORIZATION, HOST, USER_AGENT};
use hyper::{Method, Request, StatusCode};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};

/// Enough for the longest list, and for the largest entry with every byte escaped.
const RESPONSE_BYTES_MAX: usize = 512 * 1024 * 1024;

/// `address` is `host:port`. The deadline begins after the name lookup, which has its own timeout.
///
/// # Errors
/// The node cannot be reached, takes too long, or does not speak HTTP.
pub async fn http_get(address: &str, path: &str, deadline: Duration) -> anyhow::Result<(StatusCode, Bytes)> {
    let destination = crate::resolve(address).await?;
    let get = async { get_over(destination.connect().await?, address, path).await };
    tokio::time::timeout(deadline, get)
        .await
        .with_context(|| format!("http://{address}{path}: no response within {} ms", deadline.as_millis()))?
        .with_context(|| format!("http://{address}{path}"))
}

/// Sends the request over a stream that leads to `address`.
///
/// # Errors
/// The other end does not speak HTTP, or closes the stream too early.
pub async fn get_over(
    stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
    address: &str,
    path: &str,
) -> anyhow::Result<(StatusCode, Bytes)> {
    send(None, None, stream, address, path).await
}

/// With a body it sends a POST, and otherwise a GET.
pub async fn send(
    body: Option<Bytes>,
    authorization: Option<&str>,
    stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
    address: &str,
    path: &str,
) -> anyhow::Result<(StatusCode, Bytes)> {
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    let mut request = Request::builder()
        .method(if body.is_some() { Method::POST } else { Method::GET })
        .uri(path)
        .header(HOST, address)
        .header(USER_AGENT, concat!("rivermark/", env!("CARGO_PKG_VERSION")))
        .body(Full::new(body.unwrap_or_default()))?;
    if let Some(authorization) = authorization {
        request.headers_mut().insert(AUTHORIZATION, authorization.parse()?);
    }
    let exchange = async {
        let response = sender.send_request(request).await?;
        let status = response.status();
        let body = Limited::new(response.into_body(), RESPONSE_BYTES_MAX).collect().await;
        Ok((status, body.map_err(|error| anyhow::anyhow!(error))?.to_bytes()))
    };
    // The connection only makes progress while it is polled. If it closes cleanly, as after `Connection: close`, the
    // response still has to be collected.
    tokio::select! {
        answer = exchange => answer,
        Err(error) = connection => Err(error.into()),
    }
}
