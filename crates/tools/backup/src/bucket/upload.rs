//! Writes an object by a multipart upload. The object appears when the upload is completed; in every other case the upload is
//! aborted, because its parts would be invisible and cost money.

use std::collections::VecDeque;
use std::io::{self, Write};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use hyper::StatusCode;
use object_store::multipart::PartId;
use object_store::{MultipartId, PutPayloadMut};
use rivermark_output::{human, say_err};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::{Mutex, watch};
use tokio::time::timeout;

use crate::bucket::background::{RUNTIME, Task};
use crate::bucket::failure::BucketFailure;
use crate::bucket::object::Object;
use crate::frame::PREAMBLE_BYTES;

/// S3's limit.
const PARTS_MAX: usize = 10_000;
/// Parts are held in memory, so only large backups get large ones.
const PART_MIB: RangeInclusive<u64> = 8..=1024;
/// A part that is larger than this is sent alone.
const SENDING_BYTES_MAX: usize = 32 << 20;
const BLOCK_BYTES: usize = 1 << 20;
/// Shorter than service managers wait before they kill a process.
const ABORT_TIMEOUT: Duration = Duration::from_secs(8);
const EXISTS: &str = "the object exists: choose another name, or add --replace";

/// Some stores require parts of equal size. They hold twice the expected bytes, because that is an estimate.
fn part_bytes(expected_bytes: u64) -> usize {
    (expected_bytes.div_ceil((PARTS_MAX as u64 / 2) << 20).clamp(*PART_MIB.start(), *PART_MIB.end()) << 20)
        as usize
}

pub(crate) struct Upload {
    shared: Arc<Shared>,
    id: MultipartId,
    /// Has the backup's random id.
    preamble: Vec<u8>,
    part_bytes: usize,
    filling: PutPayloadMut,
    /// With their sizes.
    sending: VecDeque<(usize, Task<io::Result<PartId>>)>,
    sent: Vec<PartId>,
}

/// What the signal handler needs too.
struct Shared {
    name: String,
    object: Object,
    /// Locked during the request that changes it.
    state: Mutex<State>,
    is_aborted: watch::Sender<bool>,
}

enum State {
    Absent,
    Open(MultipartId),
    Complete,
}

impl Upload {
    /// From now on, SIGINT and SIGTERM abort the upload before they end the process.
    pub fn begin(name: &str, object: Object) -> io::Result<Self> {
        Self::begin_with(name, object, handle_signals)
    }

    fn begin_with(
        name: &str,
        object: Object,
        prepare: fn(Arc<Shared>) -> io::Result<()>,
    ) -> io::Result<Self> {
        Task::spawn(ensure_writable(object.clone())).wait()?;
        let state = Mutex::new(State::Absent);
        let is_aborted = watch::Sender::new(false);
        let shared = Arc::new(Shared { name: name.to_owned(), object, state, is_aborted });
        prepare(Arc::clone(&shared))?;
        let id = Task::spawn(Arc::clone(&shared).create()).wait().map_err(io::Error::other)?;
        let filling = PutPayloadMut::new().with_block_size(BLOCK_BYTES);
        Ok(Self {
            shared,
            id,
            preamble: Vec::new(),
            part_bytes: part_bytes(0),
            filling,
            sending: VecDeque::new(),
            sent: Vec::new(),
        })
    }

    /// Has no effect once a part has been sent.
    pub fn expect(&mut self, bytes: u64) {
        if self.next_index() == 0 {
            self.part_bytes = self.part_bytes.max(part_bytes(bytes));
        }
    }

    pub fn complete(&mut self) -> io::Result<()> {
        if !self.filling.is_empty() {
            self.send_part()?;
        }
        self.flush()?;
        let parts = std::mem::take(&mut self.sent);
        let preamble = self.preamble.clone();
        Task::spawn(Arc::clone(&self.shared).complete(self.id.clone(), parts, preamble)).wait()
    }

    fn next_index(&self) -> usize {
        self.sent.len() + self.sending.len()
    }

    fn send_part(&mut self) -> io::Result<()> {
        let bytes = self.filling.content_length();
        self.wait_for_parts(SENDING_BYTES_MAX.saturating_sub(bytes))?;
        let part = std::mem::replace(&mut self.filling, PutPayloadMut::new().with_block_size(BLOCK_BYTES));
        let shared = Arc::clone(&self.shared);
        let id = self.id.clone();
        let index = self.next_index();
        let send = async move {
            let Object { store, key, .. } = &shared.object;
            let mut is_aborted = shared.is_aborted.subscribe();
            tokio::select! {
                // A part that arrives after the abort may be kept.
                biased;
                _ = is_aborted.wait_for(|is_aborted| *is_aborted) => Err(io::Error::other("the upload was aborted")),
                sent = store.put_part(key, &id, index, part.freeze()) => {
                    sent.map_err(|error| io::Error::other(BucketFailure::from(error)))
                }
            }
        };
        self.sending.push_back((bytes, Task::spawn(send)));
        Ok(())
    }

    /// Waits until at most this many bytes are being sent.
    fn wait_for_parts(&mut self, bytes_max: usize) -> io::Result<()> {
        while self.sending.iter().map(|(bytes, _)| bytes).sum::<usize>() > bytes_max
            && let Some((_, task)) = self.sending.pop_front()
        {
            self.sent.push(task.wait()?);
        }
        Ok(())
    }
}

impl Write for Upload {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let part_bytes = self.part_bytes;
        if self.next_index() == PARTS_MAX {
            let limit = human::bytes((part_bytes * PARTS_MAX) as u64);
            return Err(io::Error::other(format!(
                "the backup has outgrown its upload of {limit}: write it to a file"
            )));
        }
        let taken = &bytes[..bytes.len().min(part_bytes - self.filling.content_length())];
        self.preamble.extend(taken.iter().take(PREAMBLE_BYTES - self.preamble.len()));
        self.filling.extend_from_slice(taken);
        if self.filling.content_length() == part_bytes {
            self.send_part()?;
        }
        Ok(taken.len())
    }

    /// Keeps the part that is not full, because only the last one may be small.
    fn flush(&mut self) -> io::Result<()> {
        self.wait_for_parts(0)
    }
}

impl Drop for Upload {
    fn drop(&mut self) {
        let shared = Arc::clone(&self.shared);
        Task::spawn(async move { shared.abort(&mut *shared.state.lock().await).await }).wait();
    }
}

impl Shared {
    async fn create(self: Arc<Self>) -> Result<MultipartId, BucketFailure> {
        let mut state = self.state.lock().await;
        let id = self.object.store.create_multipart(&self.object.key).await?;
        *state = State::Open(id.clone());
        Ok(id)
    }

    async fn complete(
        self: Arc<Self>,
        id: MultipartId,
        parts: Vec<PartId>,
        preamble: Vec<u8>,
    ) -> io::Result<()> {
        // Some stores ignore the condition that the completion carries.
        ensure_writable(self.object.clone()).await?;
        let mut state = self.state.lock().await;
        if let Err(error) = self.object.store.complete_multipart(&self.object.key, &id, parts).await {
            // If the answer to an attempt was lost, the next one is refused although the object is ours.
            let start = self.object.clone().get(0..PREAMBLE_BYTES as u64, None).await;
            if !start.is_ok_and(|(start, _)| start == preamble) {
                let failure = BucketFailure::from(error);
                let exists = failure.has_status(StatusCode::PRECONDITION_FAILED);
                return Err(if exists { io::Error::other(EXISTS) } else { io::Error::other(failure) });
            }
        }
        *state = State::Complete;
        Ok(())
    }

    async fn abort(&self, state: &mut State) {
        let State::Open(id) = state else { return };
        self.is_aborted.send_replace(true);
        let aborted = timeout(ABORT_TIMEOUT, self.object.store.abort_multipart(&self.object.key, id)).await;
        *state = State::Absent;
        let cause = match aborted.map(|answer| answer.map_err(BucketFailure::from)) {
            Ok(Err(failure)) if !failure.has_code("NoSuchUpload") => failure.cause(),
            Ok(_) => return,
            Err(_) => "no answer".to_owned(),
        };
        say_err!(
            "cannot abort the upload to {} ({cause}), so its parts remain: remove them with `aws s3api \
             abort-multipart-upload`, or with a lifecycle rule",
            self.name
        );
    }
}

/// Fails if the object exists and may not be replaced, or if the store cannot be used at all.
async fn ensure_writable(object: Object) -> io::Result<()> {
    if object.may_replace {
        return Ok(());
    }
    let Err(failure) = object.get(0..1, None).await else { return Err(io::Error::other(EXISTS)) };
    // The object is empty, or archived.
    if failure.has_status(StatusCode::RANGE_NOT_SATISFIABLE) || failure.has_code("InvalidObjectState") {
        return Err(io::Error::other(EXISTS));
    }
    // Credentials that may only write are left with the condition of the completion.
    if failure.has_code("NoSuchKey") || failure.has_code("AccessDenied") {
        Ok(())
    } else {
        Err(io::Error::other(failure))
    }
}

/// The handlers stay for the life of the process, so the task does too.
fn handle_signals(shared: Arc<Shared>) -> io::Result<()> {
    let _inside = RUNTIME.enter();
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    RUNTIME.spawn(async move {
        let mut next_signal = async || {
            tokio::select! {
                _ = interrupt.recv() => SignalKind::interrupt(),
                _ = terminate.recv() => SignalKind::terminate(),
            }
        };
        let code = 128 + next_signal().await.as_raw_value();
        let abort = async {
            // The lock is kept, so that the command cannot go on to complete the upload.
            let Ok(mut state) = timeout(ABORT_TIMEOUT, shared.state.lock()).await else {
                say_err!("interrupted while the store did not answer: check whether {} exists", shared.name);
                return;
            };
            shared.abort(&mut state).await;
            let outcome = if matches!(*state, State::Complete) { "is complete" } else { "was not written" };
            say_err!("interrupted: {} {outcome}", shared.name);
            std::process::exit(code)
        };
        tokio::select! {
            () = abort => {}
            _ = next_signal() => {}
        }
        std::process::exit(code)
    });
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn begin(object: &Object) -> io::Result<Upload> {
        Upload::begin_with("URL", object.clone(), |_| Ok(()))
    }

    fn contents(object: &Object) -> Option<Vec<u8>> {
        Task::spawn(object.clone().get(0..1 << 30, None)).wait().ok().map(|(bytes, _)| bytes.into())
    }

    #[test]
    fn the_size_of_all_parts_follows_from_the_first_estimate() {
        assert_eq!([0, 39 << 30, 1 << 40, u64::MAX].map(|bytes| part_bytes(bytes) >> 20), [8, 8, 210, 1024]);
        let mut upload = begin(&Object::in_memory()).unwrap();
        upload.expect(50_000 << 20);
        upload.write_all(&vec![0; 11 << 20]).unwrap();
        upload.expect(1 << 40);
        upload.write_all(&vec![0; 10 << 20]).unwrap();
        assert_eq!(Vec::from_iter(upload.sending.iter().map(|(bytes, _)| bytes >> 20)), [10, 10]);
    }

    #[test]
    fn an_object_appears_when_it_is_complete() {
        let bytes = (0..=250).collect::<Vec<u8>>().repeat(200_000);
        for length in [1, 8 << 20, bytes.len()] {
            let object = Object::in_memory();
            let mut upload = begin(&object).unwrap();
            for chunk in bytes[..length].chunks(3_000_000) {
                upload.write_all(chunk).unwrap();
                assert!(upload.sending.len() <= 4);
            }
            assert_eq!((upload.next_index(), contents(&object)), (length / (8 << 20), None));
            upload.complete().unwrap();
            drop(upload);
            assert!(contents(&object).unwrap() == bytes[..length]);
        }
    }

    #[test]
    fn an_object_is_replaced_only_on_request() {
        let object = Object::in_memory();
        let finish =
            |mut upload: Upload, text: &str| upload.write_all(text.as_bytes()).and(upload.complete());
        let first = begin(&object).unwrap();
        let late = begin(&object).unwrap();
        finish(first, "first").unwrap();
        assert_eq!(finish(late, "late").unwrap_err().to_string(), EXISTS);
        assert!(begin(&object).is_err_and(|error| error.to_string() == EXISTS));
        assert_eq!(contents(&object).unwrap(), b"first");
        finish(begin(&Object { may_replace: true, ..object.clone() }).unwrap(), "second").unwrap();
        assert_eq!(contents(&object).unwrap(), b"second");
    }

    #[test]
    fn an_upload_that_is_dropped_is_aborted() {
        let object = Object::in_memory();
        let id = begin(&object).unwrap().id.clone();
        let complete = async move { object.store.complete_multipart(&object.key, &id, Vec::new()).await };
        assert!(Task::spawn(complete).wait().is_err());
    }

    #[test]
    fn a_completion_that_is_repeated_recognises_its_object() {
        let mut upload = begin(&Object { may_replace: true, ..Object::in_memory() }).unwrap();
        upload.write_all(&[7; 100]).unwrap();
        upload.complete().unwrap();
        upload.complete().unwrap();
        upload.preamble[0] = 8;
        assert!(upload.complete().is_err());
    }
}
