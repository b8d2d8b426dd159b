#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use std::future::ready;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::stream::{self, BoxStream};
use futures_util::{FutureExt, StreamExt, TryStreamExt};
use proptest::prelude::*;
use rivermark_types::limits::PEER_MESSAGE_BYTES_MAX;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::{Code, Status};

use crate::frame::{self, Frame, Kind, PAYLOAD_BYTES_MAX, PREFACE, Violation};
use crate::inbox::WINDOW_BYTES;
use crate::source::{Outgoing, source};
use crate::streams::{Role, Streams};
use crate::{Calls, Client, Connection, Inbox, Method, Prefixed, Routes, Server, Silence};

const MIB: usize = 1024 * 1024;
const SOCKET_BYTES: usize = 64 * 1024;
const HTTP2_PREFACE: &[u8; 24] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

type Responses = BoxStream<'static, Result<Bytes, Status>>;

/// Link sends each request back. Append does what its first request says.
fn routes(readers: mpsc::UnboundedSender<Inbox<Bytes>>) -> Routes {
    let scripted = move |mut requests: Inbox<Bytes>| {
        let readers = readers.clone();
        async move {
            Ok::<Responses, _>(match &requests.try_next().await?.unwrap_or_default()[..] {
                b"refuse" => return Err(Status::failed_precondition("not here")),
                b"fail" => stream::iter([Ok("first".into()), Err(Status::data_loss("lost"))]).boxed(),
                _ => readers.send(requests).map(|()| stream::pending().boxed()).unwrap(),
            })
        }
    };
    Routes::default()
        .with(Method::Append, scripted)
        .with(Method::Link, |requests: Inbox<Bytes>| ready(Ok(requests)))
}

struct Pair {
    client: Client,
    server: Arc<Server>,
    dialed: Arc<AtomicUsize>,
    accept: mpsc::UnboundedSender<Connection>,
    /// The requests of the calls that the server does not read by itself.
    readers: mpsc::UnboundedReceiver<Inbox<Bytes>>,
    for_grpc: mpsc::UnboundedReceiver<Prefixed<Connection>>,
    accepting: tokio::task::JoinHandle<()>,
}

fn pair() -> Pair {
    let (accept, incoming) = mpsc::unbounded_channel();
    let (to_readers, readers) = mpsc::unbounded_channel();
    let (to_grpc, for_grpc) = mpsc::unbounded_channel();
    let server = Server::new(routes(to_readers), Silence::Closes);
    let dialed = Arc::<AtomicUsize>::default();
    let others = Arc::clone(&server).intercept(UnboundedReceiverStream::new(incoming).map(|it| (it, None)));
    let accepting = tokio::spawn(others.for_each(move |other| {
        drop(to_grpc.send(other.unwrap()));
        ready(())
    }));
    let count = Arc::clone(&dialed);
    let to_server = accept.clone();
    let client = client(move |far| {
        count.fetch_add(1, Ordering::Relaxed);
        drop(to_server.send(Box::new(far) as Connection));
    });
    Pair { client, server, dialed, accept, readers, for_grpc, accepting }
}

fn client(serve: impl Fn(DuplexStream) + Send + Sync + 'static) -> Client {
    let dial = move || {
        let (near, far) = duplex(SOCKET_BYTES);
        serve(far);
        ready(io::Result::Ok(Box::new(near) as Connection))
    };
    Client::new(dial, Duration::from_secs(3), Silence::Closes)
}

async fn connect(client: &Client) -> Calls {
    client.connect().await.unwrap()
}

async fn echo(calls: &Calls, messages: Vec<Bytes>) -> Result<Vec<Bytes>, Status> {
    calls.call(Method::Link, stream::iter(messages)).await?.try_collect().await
}

/// The message's encoding has exactly this length.
fn message_of(encoded_bytes: usize) -> Bytes {
    let header = 1 + prost::length_delimiter_len(encoded_bytes - 4);
    (0..encoded_bytes - header).map(|at| (at % 251) as u8).collect()
}

#[tokio::test(start_paused = true)]
async fn messages_of_every_size_arrive_whole_and_in_order() {
    let pair = pair();
    let calls = connect(&pair.client).await;
    let lengths =
        [10, PAYLOAD_BYTES_MAX - 1, PAYLOAD_BYTES_MAX, PAYLOAD_BYTES_MAX + 1, 2 * PAYLOAD_BYTES_MAX];
    let mut messages: Vec<_> = lengths.into_iter().chain([WINDOW_BYTES + 1]).map(message_of).collect();
    messages.extend([Bytes::new(), Bytes::new()]);
    messages.extend((0..5000).map(|number: u32| Bytes::from(number.to_string())));
    let (first, second) = tokio::join!(echo(&calls, messages.clone()), echo(&calls, messages.clone()));
    assert!(first.unwrap() == messages && second.unwrap() == messages);
}

#[tokio::test(start_paused = true)]
async fn a_message_beyond_the_limit_ends_only_its_call() {
    let pair = pair();
    let calls = connect(&pair.client).await;
    let longest = vec![Bytes::from(vec![7; PEER_MESSAGE_BYTES_MAX - 5])];
    let too_long = vec![Bytes::from(vec![7; PEER_MESSAGE_BYTES_MAX - 4])];
    assert_eq!(echo(&calls, too_long).await.unwrap_err().code(), Code::OutOfRange);
    assert!(echo(&calls, longest.clone()).await.unwrap() == longest);
}

#[tokio::test(start_paused = true)]
async fn a_short_message_overtakes_a_long_one_of_another_call() {
    let pair = pair();
    let calls = connect(&pair.client).await;
    let long = stream::iter([Bytes::from_static(b"keep"), vec![0; 16 * MIB].into()]);
    let mut pair = pair;
    let _responses = calls.call::<_, Bytes>(Method::Append, long).await.unwrap();
    let mut requests = pair.readers.recv().await.unwrap();
    assert_eq!(echo(&calls, vec!["short".into()]).await.unwrap(), ["short"]);
    assert!(requests.next().now_or_never().is_none(), "the long message is still on its way");
    assert_eq!(requests.try_next().await.unwrap().unwrap().len(), 16 * MIB);
}

#[tokio::test(start_paused = true)]
async fn a_stalled_reader_stops_its_sender_and_no_other() {
    let mut pair = pair();
    let calls = connect(&pair.client).await;
    let taken = Arc::<AtomicUsize>::default();
    let count = Arc::clone(&taken);
    let requests =
        stream::repeat(message_of(MIB)).take(40).inspect(move |_| _ = count.fetch_add(1, Ordering::Relaxed));
    let _responses = calls.call::<_, Bytes>(Method::Append, requests).await.unwrap();
    sleep(Duration::from_secs(60)).await;
    assert_eq!(taken.load(Ordering::Relaxed), WINDOW_BYTES / MIB);
    assert_eq!(echo(&calls, vec!["other".into()]).await.unwrap(), ["other"]);
    assert_eq!(pair.readers.recv().await.unwrap().count().await, 39, "the first one was the handler's");
}

#[tokio::test(start_paused = true)]
async fn statuses_arrive_after_the_messages_before_them() {
    let pair = pair();
    let calls = connect(&pair.client).await;
    let call =
        |first: &'static str| calls.call::<_, Bytes>(Method::Append, stream::iter([Bytes::from(first)]));
    let refused = call("refuse").await.err().unwrap();
    assert_eq!((refused.code(), refused.message()), (Code::FailedPrecondition, "not here"));
    let mut responses = call("fail").await.unwrap();
    assert_eq!(responses.try_next().await.unwrap().unwrap(), "first");
    assert_eq!(responses.try_next().await.unwrap_err().code(), Code::DataLoss);
    assert!(responses.next().await.is_none());
}

#[tokio::test(start_paused = true)]
async fn dropping_the_responses_cancels_the_call_at_both_ends() {
    let mut pair = pair();
    let (requests, outgoing) = mpsc::unbounded_channel::<Bytes>();
    requests.send("keep".into()).unwrap();
    let calls = connect(&pair.client).await;
    drop(calls.call::<_, Bytes>(Method::Append, UnboundedReceiverStream::new(outgoing)).await.unwrap());
    requests.closed().await;
    assert_eq!(pair.readers.recv().await.unwrap().try_next().await.unwrap_err().code(), Code::Cancelled);
}

#[tokio::test(start_paused = true)]
async fn callers_share_a_connection_until_it_closes() {
    let pair = pair();
    let (calls, _) = tokio::join!(connect(&pair.client), connect(&pair.client));
    let mut responses = calls.call::<Bytes, Bytes>(Method::Link, stream::pending()).await.unwrap();
    sleep(Duration::from_secs(60)).await;
    assert_eq!(echo(&connect(&pair.client).await, vec!["idle".into()]).await.unwrap(), ["idle"]);
    assert_eq!(pair.dialed.load(Ordering::Relaxed), 1);
    pair.accepting.abort();
    drop(pair.server);
    assert_eq!(responses.try_next().await.unwrap_err().code(), Code::Unavailable);
    assert_eq!(echo(&calls, Vec::new()).await.unwrap_err().code(), Code::Unavailable);
    drop(pair.client.connect().await);
    assert_eq!(pair.dialed.load(Ordering::Relaxed), 2);
}

#[tokio::test(start_paused = true)]
async fn a_silent_peer_is_given_up_within_four_seconds() {
    let silent = client(|mut far| {
        tokio::spawn(async move {
            far.write_all(PREFACE).await.unwrap();
            tokio::io::copy(&mut far, &mut tokio::io::sink()).await
        });
    });
    let start = Instant::now();
    assert_eq!(echo(&connect(&silent).await, Vec::new()).await.unwrap_err().code(), Code::Unavailable);
    assert_eq!(start.elapsed(), Duration::from_secs(4));
}

#[tokio::test(start_paused = true)]
async fn a_peer_without_the_preface_or_a_mute_one_is_unreachable() {
    for response in [&[0; 40][..], &[0; 9], &[]] {
        let earlier = client(move |mut far| drop(tokio::spawn(async move { far.write_all(response).await })));
        assert_eq!(earlier.connect().await.err().unwrap().code(), Code::Unavailable);
    }
    let (keep, _kept) = mpsc::unbounded_channel();
    let mute = client(move |far| keep.send(far).unwrap());
    assert_eq!(mute.connect().await.err().unwrap().code(), Code::Unavailable);
}

#[tokio::test(start_paused = true)]
async fn other_connections_are_passed_on_whole_even_behind_a_mute_one() {
    let mut pair = pair();
    let (_mute, first) = duplex(64);
    let (mut near, second) = duplex(64);
    for far in [first, second] {
        pair.accept.send(Box::new(far)).unwrap();
    }
    near.write_all(&[&HTTP2_PREFACE[..], b"more"].concat()).await.unwrap();
    drop(near);
    let start = Instant::now();
    let mut read = Vec::new();
    pair.for_grpc.recv().await.unwrap().read_to_end(&mut read).await.unwrap();
    assert_eq!((read.split_at(24), start.elapsed()), ((&HTTP2_PREFACE[..], &b"more"[..]), Duration::ZERO));
}

#[tokio::test(start_paused = true)]
async fn a_greeting_shorter_than_the_preface_is_passed_on_at_once() {
    let mut pair = pair();
    let (mut near, far) = duplex(64);
    pair.accept.send(Box::new(far)).unwrap();
    near.write_all(b"RVMKNODE").await.unwrap();
    let mut passed =
        tokio::time::timeout(Duration::from_millis(1), pair.for_grpc.recv()).await.unwrap().unwrap();
    assert_eq!(passed.read_u64().await.unwrap().to_be_bytes(), *b"RVMKNODE");
}

fn server_streams() -> Streams {
    Streams::new(Role::Server(Arc::new(|_, _| source(stream::pending::<Outgoing<()>>()))))
}

fn frame(kind: Kind, payload: impl Into<Bytes>) -> Frame {
    Frame { kind, stream: 1, payload: payload.into() }
}

#[test]
fn a_peer_cannot_exceed_the_limits() {
    let full = Bytes::from(vec![0; PAYLOAD_BYTES_MAX]);
    for (kind, payload, accepted, violation) in [
        (Kind::Message, full.clone(), WINDOW_BYTES / PAYLOAD_BYTES_MAX, "a stream exceeds its window"),
        (Kind::Chunk, full, PEER_MESSAGE_BYTES_MAX / PAYLOAD_BYTES_MAX, "a message is too long"),
        (Kind::Credit, vec![1, 0, 0, 0].into(), 0, "a credit exceeds what was sent"),
        (Kind::Open, vec![1].into(), 0, "a stream was opened wrongly"),
    ] {
        let mut streams = server_streams();
        streams.receive(frame(Kind::Open, vec![1])).unwrap();
        for _ in 0..accepted {
            streams.receive(frame(kind, payload.clone())).unwrap();
        }
        assert_eq!(streams.receive(frame(kind, payload)), Err(Violation(violation)));
    }
}

#[test]
fn the_encoding_is_fixed() {
    let mut out = Vec::new();
    frame::put(&mut out, Kind::Message, 0x0102, b"abc");
    assert_eq!(out, b"\x03\x03\0\0\x02\x01\0\0abc");
    assert_eq!(frame::take(&mut out[..10].into()), Ok(None));
    let expected = Frame { kind: Kind::Message, stream: 0x0102, payload: "abc".into() };
    assert_eq!(frame::take(&mut out[..].into()), Ok(Some(expected)));
    assert_eq!(
        frame::take(&mut b"\x08\0\0\0\0\0\0\0"[..].into()),
        Err(Violation("a frame is of an unknown kind"))
    );
    assert_eq!(frame::take(&mut b"\x03\x01\0\x04\0\0\0\0"[..].into()), Err(Violation("a frame is too long")));
}

#[test]
fn damaged_frames_cause_no_panic() {
    let kinds = [Kind::Open, Kind::Accept, Kind::Message, Kind::Chunk, Kind::Credit, Kind::End, Kind::Reset];
    let frames = (prop::sample::select(kinds.to_vec()), 0..3_u32, prop::collection::vec(any::<u8>(), 0..5));
    let valid = prop::collection::vec(frames, 0..12).prop_map(|frames| {
        let mut out = Vec::new();
        for stream in 0..2 {
            frame::put(&mut out, Kind::Open, stream, &[1]);
        }
        for (kind, stream, payload) in &frames {
            frame::put(&mut out, *kind, *stream, payload);
        }
        out
    });
    rivermark_fuzz::decoder("corpus/frames", valid, |bytes| {
        let mut input = BytesMut::from(bytes);
        let mut streams = server_streams();
        while let Ok(Some(frame)) = frame::take(&mut input)
            && streams.receive(frame).is_ok()
        {
            streams.fill(&mut Vec::new());
        }
    });
}
