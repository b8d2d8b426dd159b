//! A progress line, shown only on a terminal, so that it stays out of the logs of systemd timers and cron.

use std::io::{IsTerminal, stderr};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rivermark_output::{human, write_stderr};

const SHOWN_EVERY: Duration = Duration::from_millis(100);
const CLEAR_LINE: &str = "\r\x1b[K";

pub(crate) struct Progress {
    activity: &'static str,
    /// May be an estimate; zero if it is unknown.
    total: u64,
    started: Instant,
    /// The bytes that are done, and when to show them next. `None` without a terminal.
    state: Option<Mutex<(u64, Instant)>>,
}

impl Progress {
    pub fn new(activity: &'static str, total: u64) -> Self {
        let started = Instant::now();
        Self { activity, total, started, state: stderr().is_terminal().then(|| Mutex::new((0, started))) }
    }

    pub fn advance(&self, bytes: u64) {
        let Some(state) = &self.state else { return };
        let (done, due) = &mut *state.lock();
        *done += bytes;
        if Instant::now() >= *due {
            *due = Instant::now() + SHOWN_EVERY;
            let share = (*done * 100)
                .checked_div(self.total)
                .map_or_else(String::new, |share| format!("{} %, ", share.min(99)));
            let rate = human::bytes((*done as f64 / self.started.elapsed().as_secs_f64()) as u64);
            write_stderr(format_args!(
                "{CLEAR_LINE}{}: {share}{}, {rate}/s",
                self.activity,
                human::bytes(*done)
            ));
        }
    }

    /// Makes room for a message.
    pub fn clear(&self) {
        if self.state.is_some() {
            write_stderr(format_args!("{CLEAR_LINE}"));
        }
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        self.clear();
    }
}
