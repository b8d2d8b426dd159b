//! Progress on standard error: a line that is redrawn on a terminal, and otherwise a new line every ten seconds.
//! Also the Enter that answers it.

use std::cell::{Cell, RefCell};
use std::convert::Infallible;
use std::io::{IsTerminal, stderr, stdin};
use std::time::{Duration, Instant};

use rivermark_output::{human, say_err, write_stderr};
use tokio::sync::mpsc::{Receiver, channel};

const ERASE_LINE: &str = "\r\x1b[K";

/// Prints a line that is not overwritten by the progress line.
pub(crate) fn note(line: &str) {
    erase();
    say_err!("{line}");
}

/// Prints the error that ends the command.
pub(crate) fn fail(message: &str) {
    erase();
    rivermark_output::result::fail(message);
}

pub(crate) fn erase() {
    if stderr().is_terminal() {
        write_stderr(format_args!("{ERASE_LINE}"));
    }
}

/// Signals each line of standard input. A thread reads them, because the runtime would wait for the read at shutdown.
pub(crate) fn stdin_lines(is_wanted: bool) -> Receiver<()> {
    let (sender, receiver) = channel(64);
    if is_wanted {
        std::thread::spawn(move || {
            let lines =
                stdin().lines().map_while(Result::ok).take_while(|_| sender.blocking_send(()).is_ok());
            if lines.count() == 0 {
                note(
                    "Standard input is closed, so following continues until interrupted. See --finish-when-idle.",
                );
            }
        });
    }
    receiver
}

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Counts {
    pub streams: u64,
    pub entries: u64,
    pub bytes: u64,
}

#[derive(Clone, Copy)]
struct Task {
    start: Instant,
    total: Counts,
    /// What `total.streams` counts.
    noun: &'static str,
    /// Entries that an earlier run has copied.
    resumed: u64,
}

#[derive(Default)]
pub(crate) struct Progress {
    label: RefCell<String>,
    task: Cell<Option<Task>>,
    done: Cell<Counts>,
    /// While following, when the last complete pass began.
    current_at: Cell<Option<Instant>>,
}

impl Progress {
    /// Shows a status text without statistics, or nothing if the text is empty.
    pub fn status(&self, text: &str) {
        self.label.replace(text.to_owned());
        self.task.set(None);
        self.current_at.set(None);
    }

    /// Shows how far the copy lags. The lag keeps growing while a pass is stuck.
    pub fn lag(&self, current_at: Instant, advice: &str) {
        self.status(advice);
        self.current_at.set(Some(current_at));
    }

    pub fn begin(&self, label: &str, total: Counts, resumed: u64) {
        self.status(label);
        self.task.set(Some(Task { start: Instant::now(), total, noun: "stream", resumed }));
        self.done.take();
    }

    pub fn begin_values(&self, label: &str, count: usize) {
        self.begin_keys(label, count, "value");
    }

    pub fn begin_keys(&self, label: &str, count: usize, noun: &'static str) {
        if count > 0 {
            self.begin(label, Counts { streams: count as u64, ..Counts::default() }, 0);
            self.task.update(|task| task.map(|task| Task { noun, ..task }));
        }
    }

    pub fn count_stream(&self) {
        self.done.update(|done| Counts { streams: done.streams + 1, ..done });
    }

    pub fn count_entries(&self, entries: usize, bytes: usize) {
        let entries = entries as u64;
        let bytes = bytes as u64;
        self.done.update(|done| Counts {
            entries: done.entries + entries,
            bytes: done.bytes + bytes,
            ..done
        });
    }

    pub async fn show(&self) -> Infallible {
        let interval = Duration::from_millis(if stderr().is_terminal() { 200 } else { 10_000 });
        loop {
            tokio::time::sleep(interval).await;
            self.draw();
        }
    }

    pub fn draw(&self) {
        let statistics = self.task.get().map(|task| statistics(&task, self.done.get(), task.start.elapsed()));
        let lag = self.current_at.get().map(|at| format!("{} behind: ", time(at.elapsed().as_secs_f64())));
        let line =
            format!("{}{}{}", lag.unwrap_or_default(), self.label.borrow(), statistics.unwrap_or_default());
        if stderr().is_terminal() {
            // Wrapping is off meanwhile, because only one row can be erased.
            write_stderr(format_args!("{ERASE_LINE}\x1b[?7l{line}\x1b[?7h"));
        } else if !line.is_empty() {
            note(&line);
        }
    }
}

fn statistics(task: &Task, done: Counts, elapsed: Duration) -> String {
    let streams = format!("{}/{}", human::count(done.streams), counted(task.total.streams, task.noun));
    if task.total.entries == 0 || done.entries == 0 {
        return format!(": {streams}");
    }
    let entries = task.resumed + done.entries;
    let seconds = elapsed.as_secs_f64();
    let left = task.total.entries.saturating_sub(entries) as f64 * seconds / done.entries as f64;
    format!(
        " {}%: {streams}, {}, {}/s, {} left",
        (entries * 100 / task.total.entries).min(99),
        counted(entries, "entry"),
        human::bytes((done.bytes as f64 / seconds) as u64),
        time(left)
    )
}

pub(crate) fn counted(count: u64, noun: &str) -> String {
    match (count, noun.strip_suffix('y').filter(|stem| !stem.ends_with(['a', 'e']))) {
        (1, _) => format!("1 {noun}"),
        (_, Some(stem)) => format!("{} {stem}ies", human::count(count)),
        (_, None) => format!("{} {noun}s", human::count(count)),
    }
}

pub(crate) fn time(seconds: f64) -> String {
    match seconds {
        ..100.0 => format!("{seconds:.1} s"),
        100.0..6000.0 => format!("{:.0} min", seconds / 60.0),
        _ => format!("{:.1} h", seconds / 3600.0),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_earlier_run_counts_for_the_percentage_but_not_for_the_speed() {
        let total = Counts { streams: 20, entries: 2_000_000, bytes: 0 };
        let task = Task { start: Instant::now(), total, noun: "stream", resumed: 1_000_000 };
        let done = Counts { streams: 3, entries: 200_000, bytes: 30_000_000 };
        let line = statistics(&task, done, Duration::from_secs(2));
        assert_eq!(line, " 60%: 3/20 streams, 1,200,000 entries, 15 MB/s, 8.0 s left");
        assert_eq!(statistics(&task, Counts::default(), Duration::ZERO), ": 0/20 streams");
    }
}
