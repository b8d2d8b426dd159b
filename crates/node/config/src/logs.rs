//! Writes the log to stderr, as text or JSON, filtered by `log-level` or `RUST_LOG`.

mod writer;

use tracing::level_filters::LevelFilter;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::fmt::writer::BoxMakeWriter;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{Layer, fmt};

use crate::logs::writer::LogWriter;
use crate::{Config, LogFormat};

/// Operators select the lines of a node with the filter `rivermark_server`.
const LOG_TARGET: &str = "rivermark_server::logs";

/// Installs the subscriber of the process. A second call changes nothing, so tests may start several nodes.
pub fn install(config: &Config) {
    let from_env =
        std::env::var("RUST_LOG").ok().filter(|level| !level.is_empty()).map(|level| filter(&level));
    let filter = match &from_env {
        Some(Ok(filter)) => filter.clone(),
        _ => filter(&config.log_level).unwrap_or_default(),
    };
    let report_dropped =
        |lines| tracing::warn!(target: LOG_TARGET, lines, "log lines were dropped while stderr was blocked");
    let writer = match LogWriter::start(std::io::stderr(), report_dropped) {
        Ok(writer) => BoxMakeWriter::new(move || writer.clone()),
        Err(_) => BoxMakeWriter::new(std::io::stderr),
    };
    // The subscriber would report a closed stderr on stderr, and panic.
    let layer = fmt::layer().with_writer(writer).log_internal_errors(false);
    let layer = match config.log_format {
        LogFormat::Text => layer.with_ansi(std::io::IsTerminal::is_terminal(&std::io::stderr())).boxed(),
        LogFormat::Json => layer.json().flatten_event(true).boxed(),
    };
    if tracing_subscriber::registry().with(layer.with_filter(filter)).try_init().is_err() {
        tracing::debug!(target: LOG_TARGET, "a tracing subscriber is already installed");
    }
    if let Some(Err(reason)) = from_env {
        tracing::warn!(target: LOG_TARGET, "ignoring RUST_LOG: {reason}");
    }
}

/// Parses `log-level`.
///
/// # Errors
/// The text is neither a level nor a filter. The error shows valid ones.
pub fn filter(level: &str) -> Result<Targets, String> {
    let levels = "use off, error, warn, info, debug or trace, or a per-module filter such as info,rivermark_raft=debug";
    for directive in level.split(',').map(str::trim).filter(|directive| !directive.is_empty()) {
        // The name of a module alone enables the whole module. Any other word would count as a module that logs nothing.
        let names_module = directive.contains('=')
            || ["rivermark", "openraft"].iter().any(|module| directive.starts_with(module));
        if !names_module && directive.parse::<LevelFilter>().is_err() {
            return Err(format!("`{directive}` is not a log level: {levels}"));
        }
    }
    let filter: Targets =
        level.parse().map_err(|_| format!("`{level}` is not a valid log filter: {levels}"))?;
    // The consensus engine logs every step of every election, so it must be named explicitly.
    if level.contains("openraft") {
        return Ok(filter);
    }
    // These log the errors that they return, such as a refused membership change or a message for a replica that was just removed.
    // The callers log those that matter.
    let routine =
        ["openraft::raft::api::management", "openraft::raft::raft_inner", "openraft::raft::stream_append"];
    Ok(filter
        .with_target("openraft", LevelFilter::ERROR)
        .with_targets(routine.map(|target| (target, LevelFilter::OFF))))
}

#[cfg(test)]
mod tests {
    use tracing::Level;

    use super::*;

    #[test]
    fn levels_and_filters_choose_what_is_logged() {
        let enables = |level: &str, target: &str, wanted: Level| {
            filter(level).expect("a filter").would_enable(target, &wanted)
        };
        assert!(enables("info", "rivermark_server", Level::INFO));
        assert!(!enables("info", "rivermark_server", Level::DEBUG));
        assert!(!enables("debug", "openraft::engine", Level::WARN));
        assert!(enables("info", "openraft::engine", Level::ERROR));
        assert!(!enables("info", "openraft::raft::api::management", Level::ERROR));
        assert!(enables("info,openraft=debug", "openraft::engine", Level::DEBUG));
        assert!(enables("info,rivermark_raft=debug", "rivermark_raft::heal", Level::DEBUG));
        assert!(!enables("info,rivermark_raft=debug", "rivermark_server", Level::DEBUG));
        assert!(enables("rivermark_raft", "rivermark_raft::heal", Level::TRACE));
        assert!(!enables("off", "rivermark_server", Level::ERROR));
    }

    #[test]
    fn an_unknown_level_is_refused_with_the_valid_ones() {
        for level in ["verbose", "info,verbose", "rivermark_raft=loud"] {
            let reason = filter(level).expect_err(level);
            assert!(reason.contains("error, warn, info"), "{reason}");
        }
    }
}
