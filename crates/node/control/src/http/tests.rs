//! Both sides of each limit of the HTTP port, on a paused clock.

use std::time::Duration;

use axum::Router;
use axum::routing::{get, post};
use rivermark_server::security::tls::Handshakes;
use rivermark_types::limits::{HTTP_EVICTION_MS_MIN, HTTP_IDLE_MS_MAX, HTTP_REQUEST_MS_MAX};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::http::connection::Service;
use crate::http::incoming::Connections;

const LIMIT: usize = 3;
const BUFFER_BYTES: usize = 1024;
const SLOW: Duration = Duration::from_secs(300);
const REQUEST: Duration = Duration::from_millis(HTTP_REQUEST_MS_MAX);
const IDLE: Duration = Duration::from_millis(HTTP_IDLE_MS_MAX);
const MOMENT: Duration = Duration::from_millis(5);
const SECOND: Duration = Duration::from_secs(1);

struct Port {
    connections: Connections,
    stopping: CancellationToken,
}

struct Client(DuplexStream);

impl Port {
    fn new() -> Self {
        let slow = async || {
            sleep(SLOW).await;
            "done"
        };
        let routes = Router::new()
            .route("/", get(async || "done"))
            .route("/slow", get(slow))
            .route("/large", get(async || "x".repeat(10 * BUFFER_BYTES) + "done"))
            .route("/echo", post(async |body: String| body));
        let stopping = CancellationToken::new();
        let service = Service {
            routes,
            certificates: None,
            handshakes: Handshakes::default(),
            stopping: stopping.clone(),
        };
        Self { connections: Connections::new(service), stopping }
    }

    async fn connect(&mut self) -> Client {
        let (near, far) = tokio::io::duplex(BUFFER_BYTES);
        let admitted = self.connections.admit(Box::new(far), ([127, 0, 0, 1], 1).into(), LIMIT);
        timeout(2 * SLOW, admitted).await.expect("admitted");
        Client(near)
    }

    async fn request(&mut self, path: &str) -> Client {
        let mut client = self.connect().await;
        client.send(&format!("GET {path} HTTP/1.1\r\n\r\n")).await;
        client
    }
}

impl Client {
    async fn send(&mut self, text: &str) {
        self.0.write_all(text.as_bytes()).await.expect("the connection is open");
    }

    /// Whether a whole response arrives, with this pause after each read.
    async fn is_served_with(&mut self, pause: Duration) -> bool {
        let mut response = Vec::with_capacity(20 * BUFFER_BYTES);
        while self.0.read_buf(&mut response).await.expect("no error") > 0 {
            if response.ends_with(b"done") {
                return true;
            }
            sleep(pause).await;
        }
        false
    }

    async fn is_served(&mut self) -> bool {
        self.is_served_with(Duration::ZERO).await
    }

    async fn is_closed_within(&mut self, limit: Duration) -> bool {
        timeout(limit, self.0.read_to_end(&mut Vec::new())).await.is_ok()
    }

    async fn closes_after(&mut self, limit: Duration) -> bool {
        !self.is_closed_within(limit - MOMENT).await && self.is_closed_within(2 * MOMENT).await
    }
}

#[tokio::test(start_paused = true)]
async fn a_request_must_be_complete_in_time() {
    let mut port = Port::new();
    let get = "GET / HTTP/1.1\r\n\r\n";
    let post = "POST /echo HTTP/1.1\r\nContent-Length: 4\r\n\r\ndone";
    assert!(port.connect().await.closes_after(REQUEST).await);
    for request in [get, post] {
        let (start, end) = request.split_at(request.len() - 2);
        let mut client = port.connect().await;
        client.send(start).await;
        sleep(REQUEST - MOMENT).await;
        client.send(end).await;
        assert!(client.is_served().await, "{request}");

        // The time of the next request begins with its first byte, and further bytes do not extend it.
        sleep(2 * REQUEST).await;
        client.send(start).await;
        sleep(REQUEST / 2).await;
        client.send(&end[..1]).await;
        assert!(client.closes_after(REQUEST / 2).await, "{request}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_idle_connection_is_kept_until_its_timeout() {
    let mut port = Port::new();
    let mut client = port.request("/").await;
    assert!(client.is_served().await);
    sleep(IDLE - MOMENT).await;
    client.send("GET / HTTP/1.1\r\n\r\n").await;
    assert!(client.is_served().await);
    assert!(client.closes_after(IDLE).await);
}

#[tokio::test(start_paused = true)]
async fn a_response_may_take_long_unless_the_client_stops_reading() {
    let mut port = Port::new();
    assert!(port.request("/slow").await.is_served().await);
    assert!(port.request("/large").await.is_served_with(IDLE - MOMENT).await);
    assert!(!port.request("/large").await.is_served_with(IDLE + MOMENT).await);
}

#[tokio::test(start_paused = true)]
async fn at_the_limit_the_longest_idle_connection_is_evicted() {
    let mut port = Port::new();
    let mut downloading = port.request("/large").await;
    sleep(SECOND).await;
    let mut older = port.request("/").await;
    sleep(SECOND).await;
    let mut newer = port.connect().await;
    assert!(!older.is_closed_within(SECOND).await, "the limit itself is allowed");

    let started = Instant::now();
    assert!(port.request("/").await.is_served().await);
    assert!(started.elapsed() < MOMENT);
    assert!(older.is_closed_within(MOMENT).await);
    assert!(!newer.is_closed_within(SECOND).await);
    assert!(downloading.is_served().await);
}

#[tokio::test(start_paused = true)]
async fn requests_in_progress_are_never_evicted() {
    let mut port = Port::new();
    let started = Instant::now();
    let mut clients = Vec::new();
    for _ in 0..LIMIT {
        clients.push(port.request("/slow").await);
    }
    clients.push(port.request("/").await);
    assert!((SLOW..SLOW + SECOND).contains(&started.elapsed()), "{:?}", started.elapsed());
    for mut client in clients {
        assert!(client.is_served().await);
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_connection_has_time_to_send_its_request() {
    let mut port = Port::new();
    let started = Instant::now();
    let mut clients = Vec::new();
    for _ in 0..=LIMIT {
        clients.push(port.connect().await);
    }
    let grace = Duration::from_millis(HTTP_EVICTION_MS_MIN);
    assert!((grace..2 * grace).contains(&started.elapsed()), "{:?}", started.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_stopping_node_finishes_responses_and_waits_for_no_request() {
    let mut port = Port::new();
    let mut served = port.request("/slow").await;
    let mut partial = port.connect().await;
    partial.send("GET / HT").await;
    sleep(SECOND).await;
    port.stopping.cancel();
    assert!(partial.is_closed_within(MOMENT).await);
    assert!(served.is_served().await);
    assert!(served.is_closed_within(MOMENT).await);
}
