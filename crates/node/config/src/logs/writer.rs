//! Writes log lines on a thread of their own, because stderr may be a file on a disk that hangs, or a pipe that nobody reads.
//!
//! Unlike an asynchronous appender, it waits for each line as long as the output responds, so a crash loses none.

use std::io::{self, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{self, Receiver, Sender, SyncSender};
use std::time::Duration;

/// Long enough for a busy machine to run the thread.
const WRITE_TIMEOUT: Duration = Duration::from_millis(250);
/// Further lines are dropped while the output is blocked.
const QUEUED_LINES_MAX: usize = 4096;

/// A line, and a channel that is closed once the line is written.
type Line = (Vec<u8>, Sender<()>);

#[derive(Clone)]
pub(super) struct LogWriter {
    lines: SyncSender<Line>,
    backlog: Arc<Backlog>,
}

#[derive(Default)]
struct Backlog {
    /// Set from a timeout until the queue is empty again. Nobody waits meanwhile.
    is_blocked: AtomicBool,
    dropped: AtomicU64,
}

impl LogWriter {
    /// `report_dropped` is given the number of dropped lines once the output has caught up.
    pub(super) fn start(
        output: impl Write + Send + 'static,
        report_dropped: impl Fn(u64) + Send + 'static,
    ) -> io::Result<Self> {
        let (lines, queue) = mpsc::sync_channel(QUEUED_LINES_MAX);
        let backlog = Arc::new(Backlog::default());
        let writer = Self { lines, backlog: Arc::clone(&backlog) };
        let run = move || write_lines(&queue, output, &backlog, report_dropped);
        std::thread::Builder::new().name("log".to_owned()).spawn(run).map(|_| writer)
    }
}

fn write_lines(
    queue: &Receiver<Line>,
    mut output: impl Write,
    backlog: &Backlog,
    report_dropped: impl Fn(u64),
) {
    for first in queue {
        for (line, _written) in std::iter::once(first).chain(queue.try_iter()) {
            // There is nowhere to report a closed stderr.
            let _ = output.write_all(&line);
        }
        match backlog.dropped.swap(0, Ordering::Relaxed) {
            0 => {}
            dropped => report_dropped(dropped),
        }
        backlog.is_blocked.store(false, Ordering::Relaxed);
    }
}

impl Write for LogWriter {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let (written, wait) = mpsc::channel();
        if self.lines.try_send((line.to_vec(), written)).is_err() {
            self.backlog.dropped.fetch_add(1, Ordering::Relaxed);
        } else if !self.backlog.is_blocked.load(Ordering::Relaxed)
            && wait.recv_timeout(WRITE_TIMEOUT) == Err(mpsc::RecvTimeoutError::Timeout)
        {
            self.backlog.is_blocked.store(true, Ordering::Relaxed);
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use super::*;

    #[test]
    fn a_blocked_output_blocks_nobody_and_dropped_lines_are_counted() {
        let (mut pipe, output) = io::pipe().unwrap();
        let (report, dropped) = mpsc::channel();
        let mut writer = LogWriter::start(output, move |count| report.send(count).unwrap()).unwrap();
        let line = [b'x'; 1024];
        let lines = 2 * QUEUED_LINES_MAX;
        for _ in 0..lines {
            writer.write_all(&line).unwrap();
        }
        drop(writer);
        let written = pipe.read_to_end(&mut Vec::new()).unwrap() / line.len();
        assert!((QUEUED_LINES_MAX..lines).contains(&written), "{written}");
        assert_eq!(dropped.iter().sum::<u64>(), (lines - written) as u64);
    }
}
