//! `rivermark top`. [`view_state`] holds the view state that keys change, [`screen`] fetches and formats the data, and this
//! file owns the terminal.

mod cluster;
mod commands;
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

use self::screen::{Screen, ScreenFetcher};
use crate::client::Client;
use crate::inspect::arguments::{ReportFormat, TopArguments};
use crate::inspect::repeat::{Verdict, repeat};
use crate::inspect::table;
use crate::inspect::top::view_state::ViewState;

const REFRESH_INTERVAL: Duration = Duration::from_secs(2);
/// For terminals that do not know their size.
const SIZE_DEFAULT: (u16, u16) = (80, 24);

pub(crate) async fn run(client: &Client, arguments: &TopArguments) -> anyhow::Result<Verdict> {
    let selection = &arguments.selection;
    let choice = ViewState::of(arguments)?;
    let mut screens = ScreenFetcher::new(client, selection);
    if selection.format == ReportFormat::Table && stdin().is_terminal() && stdout().is_terminal() {
        return interact(screens, choice, selection.watch.unwrap_or(REFRESH_INTERVAL)).await;
    }
    repeat(selection.watch, async || {
        let screen = screens.fetch(&choice).await?;
        match selection.format {
            ReportFormat::Json => say!("{}", table::json(&screen)?),
            ReportFormat::Table => {
                say!("{}\n\n{}", screen.summary().join("\n"), screen.table())
            }
        }
        Ok(if screen.has_missing_shards() { Verdict::Unknown } else { Verdict::Done })
    })
    .await
}

async fn interact(
    mut screens: ScreenFetcher<'_>,
    mut choice: ViewState,
    interval: Duration,
) -> anyhow::Result<Verdict> {
    let mut screen = screens.fetch(&choice).await?;
    let (mut terminate, mut interrupt) = (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?);
    let _full_screen = FullScreen::enter()?;
    let mut events = events();
    let (mut pause, mut last_error) = (interval, None);
    while !choice.quits && !is_closed() {
        let size = terminal::size().ok().filter(|(width, height)| *width > 0 && *height > 0);
        write(frame(&screen, last_error.as_ref(), &choice, size.unwrap_or(SIZE_DEFAULT)).as_bytes());
        let refresh = async {
            tokio::time::sleep(pause).await;
            screens.fetch(&choice).await
        };
        tokio::select! {
            fetched = refresh => (pause, last_error) = (interval, fetched.map(|fresh| screen = fresh).err()),
            event = events.recv() => match event {
                Some(Event::Key(key)) => {
                    choice.press(key);
                    pause = Duration::ZERO;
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

/// Overwrites every line of the terminal.
fn frame(
    screen: &Screen,
    last_error: Option<&anyhow::Error>,
    choice: &ViewState,
    (width, height): (u16, u16),
) -> String {
    let width = usize::from(width);
    let mut lines = screen.summary();
    if let Some(error) = last_error {
        lines[0] = format!("These statistics are out of date: {error:#}");
    }
    lines.truncate(usize::from(height / 3).max(1));
    lines.push(String::new());
    let header = lines.len();
    lines.extend(screen.table().within(width, height.into()).lines().map(str::to_owned));
    lines.resize(usize::from(height - 1), String::new());
    lines.push(choice.help());
    let placed = (0..height).zip(lines).map(|(row, line)| {
        let style = if usize::from(row) == header { Attribute::Reverse } else { Attribute::Reset };
        format!(
            "{}{}{style}{line:.width$}{}",
            MoveTo(0, row),
            Clear(ClearType::CurrentLine),
            Attribute::Reset
        )
    });
    placed.collect()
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
