//! Health, metrics and status over HTTP.
//!
//! - `/livez`: the process responds. `/healthz` is the same, for tools that know only that name.
//! - `/readyz`: this node can serve every shard. `/servingz`: load balancers may send clients to it.
//! - `/metrics`: for Prometheus.
//! - `/v1/status`: the whole cluster as JSON. `/v1/doctor`: what is wrong with it. `/v1/node`: this node.
//! - Everything else belongs to the console.
//!
//! The routes before the console's need no login. They name a key, a channel or a user only to a [`Reader`] who may see it.

mod activity;
mod connection;
pub(crate) mod console;
mod incoming;
pub(crate) mod metrics;
mod reader;

use std::sync::Arc;
use std::time::Duration;

use axum::extract::{ConnectInfo, Request, State};
use axum::http::header::{CONTENT_TYPE, HOST};
use axum::http::{HeaderMap, Method, StatusCode};
use axum::response::IntoResponse;
use axum::routing::get;
use axum::{Extension, Json, Router};
use rivermark_config::ConsoleMode;
use rivermark_console::backend::Remote;
use rivermark_console::refuse;
use rivermark_inspect::Failure;
use rivermark_inspect::status::{ClusterStatus, Redactor};
use rivermark_server::process::open_files;
use rivermark_server::process::socket::AnyListener;
use rivermark_server::security::tls::Handshakes;

use self::connection::Service;
use self::console::Consoles;
use self::reader::Reader;
use crate::health::doctor::{self, DoctorReport};
use crate::health::readiness::not_ready_reason;
use crate::health::status::LocalNodeInfo;
use crate::health::status::translate;
use crate::node::Node;

#[cfg(test)]
mod tests;

/// Serves until the node stops.
pub async fn serve(node: Arc<Node>, listener: AnyListener, consoles: Consoles) {
    let for_readers = Extension(consoles.clone());
    let page = move |State(node): State<Arc<Node>>,
                     ConnectInfo(remote): ConnectInfo<Remote>,
                     request: Request| async move {
        let is_external = is_external(&node, remote, request.headers());
        let console = if is_external { consoles.external } else { consoles.internal };
        if node.config.console == ConsoleMode::No {
            refuse(&Failure::Forbidden(
                "the console is disabled on this node: the setting `console` is \"no\"".to_owned(),
            ))
        } else if request.method() == Method::POST {
            // A change runs to completion even if the browser disconnects.
            let answered = tokio::spawn(async move { console.answer(remote, request).await }).await;
            answered.unwrap_or_else(|_| StatusCode::SERVICE_UNAVAILABLE.into_response())
        } else {
            console.answer(remote, request).await
        }
    };
    let routes = Router::new()
        .route("/livez", get(async || "ok\n"))
        .route("/healthz", get(async || "ok\n"))
        .route("/readyz", get(readyz))
        .route("/servingz", get(servingz))
        .route("/metrics", get(metrics_text))
        .route("/v1/status", get(cluster_status))
        .route("/v1/node", get(local_node_info))
        .route("/v1/doctor", get(doctor_report))
        .fallback(page)
        .layer(for_readers)
        .with_state(Arc::clone(&node));
    let service = Service {
        routes,
        certificates: node.certificates.clone(),
        handshakes: Handshakes::default(),
        stopping: node.lifetime.stopping.clone(),
    };
    incoming::accept(listener, service, || open_files::http_connections(node.config.maxclients.get())).await;
}

/// Whether the response must name nodes by their external addresses.
fn is_external(node: &Node, remote: Remote, headers: &HeaderMap) -> bool {
    let host = headers.get(HOST).and_then(|host| host.to_str().ok());
    host.is_some_and(|host| node.config.is_external_request(remote.address.ip(), host))
}

async fn cluster_status(
    State(node): State<Arc<Node>>,
    ConnectInfo(remote): ConnectInfo<Remote>,
    reader: Reader,
    headers: HeaderMap,
) -> Json<ClusterStatus> {
    let mut status = node.health_monitor.cluster_status().await;
    Redactor::new(&|name| reader.may_see(name)).status(&mut status);
    Json(translate(status, node.config.address_view(is_external(&node, remote, &headers))))
}

async fn local_node_info(
    State(node): State<Arc<Node>>,
    ConnectInfo(remote): ConnectInfo<Remote>,
    headers: HeaderMap,
) -> Json<LocalNodeInfo> {
    Json(node.health_monitor.local_node_info(is_external(&node, remote, &headers)))
}

async fn doctor_report(State(node): State<Arc<Node>>, reader: Reader) -> Json<DoctorReport> {
    let mut report = doctor::diagnose(&node.cluster, &node.health_monitor).await;
    report.redact(Redactor::new(&|name| reader.may_see(name)));
    Json(report)
}

async fn readyz(State(node): State<Arc<Node>>) -> impl IntoResponse {
    match not_ready_reason(&node.config, &node.lifetime, &node.cluster) {
        None => (StatusCode::OK, "ready\n".to_owned()),
        Some(reason) => (StatusCode::SERVICE_UNAVAILABLE, format!("not ready: {reason}\n")),
    }
}

async fn servingz(State(node): State<Arc<Node>>) -> impl IntoResponse {
    match node.serving.check(&node.config, &node.lifetime, &node.cluster) {
        None => (StatusCode::OK, "serving\n".to_owned()),
        Some(reason) => (StatusCode::SERVICE_UNAVAILABLE, format!("not serving: {reason}\n")),
    }
}

async fn metrics_text(State(node): State<Arc<Node>>, reader: Reader) -> impl IntoResponse {
    node.scanner.refresh(Duration::ZERO).await;
    ([(CONTENT_TYPE, "text/plain; version=0.0.4")], metrics::render(&node, &reader).await)
}
