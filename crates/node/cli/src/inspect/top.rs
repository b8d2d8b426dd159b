//! `rivermark top`. [`view_state`] holds the view state that keys change, [`screen`] fetches and formats the data, and this
//! file owns the terminal.

mod cluster;
mod commands;
mod cursor;
mod screen;
mod view_state;

use std::io::{self, IsTerminal, stdin, stdout};
use std::time::Duration;

use crossterm::cursor::{Hide, MoveTo, Show};
use crossterm::event::{self, Event};
use crossterm::style::Attribute;
use crossterm::terminal::{
    self, Clear, ClearType, DisableLineWrap, EnableLineWrap, EnterAlternateScreen, LeaveAlternateScreen,
};
use rivermark_output::{is_closed, say, write};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};
use unicode_width::UnicodeWidthStr;

use self::screen::{Screen, ScreenFetcher};
use crate::client::Client;
use crate::inspect::arguments::TopArguments;
use crate::inspect::repeat::{Verdict, repeat};
use crate::inspect::table;
use crate::inspect::top::view_state::{Query, ViewState};
use crate::table::ReportFormat;

const REFRESH_INTERVAL: Duration = Duration::from_secs(2);
/// For terminals that do not know their size.
const SIZE_DEFAULT: (u16, u16) = (80, 24);

pub(crate) async fn run(client: &Client, arguments: &TopArguments) -> anyhow::Result<Verdict> {
    let selection = &arguments.selection;
    let query = Query::of(arguments)?;
    let mut screens = ScreenFetcher::new(client, selection);
    if selection.format == ReportFormat::Table && stdin().is_terminal() && stdout().is_terminal() {
        return interact(screens, ViewState::new(query), selection.watch.unwrap_or(REFRESH_INTERVAL)).await;
    }
    repeat(selection.watch, async || {
        let screen = screens.fetch(&query).await?;
        match selection.format {
            ReportFormat::Json => say!("{}", table::json(&screen)?),
            ReportFormat::Table => {
                say!("{}\n\n{}", screen.summary().join("\n"), screen.table().for_stdout())
            }
        }
        Ok(if screen.has_missing_shards() { Verdict::Unknown } else { Verdict::Done })
    })
    .await
}

async fn interact(
    mut screens: ScreenFetcher<'_>,
    mut state: ViewState,
    interval: Duration,
) -> anyhow::Result<Verdict> {
    let mut screen = screens.fetch(&state.query).await?;
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let _full_screen = FullScreen::enter()?;
    let mut events = events();
    let mut refresh_at = Instant::now() + interval;
    let mut last_error = None;
    while !state.quits && !is_closed() {
        let size = terminal::size().ok().filter(|(width, height)| *width > 0 && *height > 0);
        let (text, page) = frame(&screen, last_error.as_ref(), &mut state, size.unwrap_or(SIZE_DEFAULT));
        write(text.as_bytes());
        let query = state.query.clone();
        let refresh = async {
            sleep_until(refresh_at).await;
            screens.fetch(&query).await
        };
        tokio::select! {
            fetched = refresh => {
                last_error = fetched.map(|fresh| screen = fresh).err();
                refresh_at = Instant::now() + interval;
            }
            event = events.recv() => match event {
                Some(Event::Key(key)) => {
                    state.press(key, (screen.query == query).then(|| screen.subjects()).as_deref(), page);
                    if state.query != query {
                        refresh_at = Instant::now();
                    }
                }
                Some(_) => {}
                None => break,
            },
            _ = terminate.recv() => break,
            _ = interrupt.recv() => break,
        }
    }
    Ok(Verdict::Done)
}

fn events() -> mpsc::Receiver<Event> {
    let (sender, receiver) = mpsc::channel(64);
    std::thread::spawn(move || while event::read().is_ok_and(|event| sender.blocking_send(event).is_ok()) {});
    receiver
}

/// Returns the text that overwrites every line of the terminal, and how many rows of the table fit.
fn frame(
    screen: &Screen,
    last_error: Option<&anyhow::Error>,
    state: &mut ViewState,
    (width, height): (u16, u16),
) -> (String, usize) {
    let width = usize::from(width);
    let mut summary = screen.summary();
    if let Some(error) = last_error {
        summary[0] = format!("These statistics are out of date: {error:#}");
    }
    summary.truncate(usize::from(height / 3).max(1));
    let subjects = screen.subjects();
    let mut rows = screen.table().within(width);
    let help = state.help();
    let plain = |line| (Attribute::Reset, line);
    let mut lines: Vec<_> =
        summary.into_iter().chain([String::new(), screen.title(subjects.len())]).map(plain).collect();
    lines.push((Attribute::Bold, rows.remove(0)));
    let above_help = usize::from(height).saturating_sub(help.len());
    let page = above_help.saturating_sub(lines.len());
    // Until the rows of a new query arrive, the cursor has nothing to point at.
    let (visible, highlighted) = if screen.query == state.query {
        state.cursor.follow(&subjects);
        (state.cursor.scroll(rows.len(), page), Some(state.cursor.index))
    } else {
        (0..page.min(rows.len()), None)
    };
    lines.extend(visible.clone().zip(rows.drain(visible)).map(|(index, row)| {
        if highlighted == Some(index) {
            let padding = " ".repeat(width.saturating_sub(row.width()));
            (Attribute::Reverse, row + &padding)
        } else {
            plain(row)
        }
    }));
    lines.resize(above_help, plain(String::new()));
    lines.extend(help.map(plain));
    let placed = (0..height).zip(lines).map(|(row, (style, line))| {
        format!(
            "{}{}{style}{line:.width$}{}",
            MoveTo(0, row),
            Clear(ClearType::CurrentLine),
            Attribute::Reset
        )
    });
    (placed.collect(), page)
}

/// Restores the terminal when dropped.
struct FullScreen;

impl FullScreen {
    fn enter() -> io::Result<Self> {
        terminal::enable_raw_mode()?;
        let entered = Self;
        crossterm::execute!(stdout(), EnterAlternateScreen, DisableLineWrap, Hide)?;
        Ok(entered)
    }
}

impl Drop for FullScreen {
    fn drop(&mut self) {
        // These fail only if the terminal is gone.
        let _ = crossterm::execute!(stdout(), Show, EnableLineWrap, LeaveAlternateScreen);
        let _ = terminal::disable_raw_mode();
    }
}
