//! Writes `tracing` events to standard error, as text for people or as JSON.
//!
//! An event becomes a [`LogLine`](line::LogLine): a message and fields, without control characters that could do
//! harm. [`mod@format`] writes the line in either form. Libraries log less than `LOG_LEVEL` alone would allow.
//! [`repeats`] keeps peers and clients from flooding the log with warnings.

mod format;
mod line;
mod repeats;

use std::io::IsTerminal;

use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::{FormatTime, SystemTime};
use tracing_subscriber::layer::SubscriberExt;

use bellwether_base::env::log_queue;
use bellwether_config::LogSettings;

/// Libraries that log a lot, each with its highest level unless `LOG_LEVEL` names the library.
///
/// The engine reports every failed attempt to reach a dead peer as a warning, many times a second; this crate
/// reports the same event once. The engine also returns what it logs as an error, and this crate decides
/// which of these errors matter: the errors of a node that stops do not.
const QUIET: [(&str, LevelFilter); 5] = [
    (bellwether_node::ENGINE_LOG_TARGET, LevelFilter::OFF),
    ("hyper", LevelFilter::WARN),
    ("h2", LevelFilter::WARN),
    ("tonic", LevelFilter::WARN),
    ("tower", LevelFilter::WARN),
];

/// Installs the log of this process. `settings` must be valid. Before the process ends, it must call
/// [`log_queue::finish`].
pub(crate) fn init(settings: &LogSettings, node: &str) -> std::io::Result<()> {
    log_queue::start()?;
    let colours = std::io::stderr().is_terminal()
        && anstream::AutoStream::choice(&std::io::stderr()) != anstream::ColorChoice::Never;
    let format = format::NodeFormat::new(settings, node, colours);
    let layer = tracing_subscriber::fmt::layer()
        .with_writer(|| log_queue::LogQueue)
        .with_ansi(colours)
        .event_format(format)
        // Its own messages would go directly to standard error, which may block or be closed.
        .log_internal_errors(false);
    let subscriber = tracing_subscriber::registry().with(filter(&settings.log_level)).with(layer);
    // Only a second call can fail, and then the log of the first call serves as well.
    let _ = tracing::subscriber::set_global_default(subscriber);
    Ok(())
}

/// The current time, as at the beginning of a log line.
pub(crate) fn now() -> String {
    let mut time = String::new();
    // Writing to a String can't fail.
    let _ = SystemTime.format_time(&mut Writer::new(&mut time));
    time
}

fn highest_level(filter: &Targets) -> LevelFilter {
    filter.iter().map(|(_, level)| level).chain(filter.default_level()).max().unwrap_or(LevelFilter::OFF)
}

fn filter(level: &str) -> Targets {
    let filter = level.parse::<Targets>().unwrap_or_default();
    let chatty = highest_level(&filter) > LevelFilter::WARN;
    let quiet = QUIET.into_iter().filter(|(library, _)| chatty && !level.contains(library));
    filter.with_targets(quiet)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn libraries_are_quiet_unless_named() {
        assert!(filter("info").to_string().contains("openraft=off"));
        assert!(filter("debug,openraft=debug").to_string().contains("openraft=debug"));
        assert!(!filter("debug,openraft=debug").to_string().contains("openraft=off"));
        assert_eq!(filter("error").to_string(), "error");
    }
}
