//! The two formats of a log line.
//!
//! Text for people looks as in the course chapter: `[node-1] 👑 Became LEADER for term 1 votes=2`. The level
//! appears only if it is not `info`. JSON lines are one object each, with the fields beside `message`. Only
//! JSON lines have the fields term and revision ([`CONTEXT`]), because the text for people already mentions
//! them.

use std::fmt;
use std::time::Instant;

use anstyle::{AnsiColor, Style};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::{FormatTime, SystemTime};
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields};
use tracing_subscriber::registry::LookupSpan;

use super::line::{LogLine, sanitize, sanitize_json};
use super::repeats::WarningLimiter;
use bellwether_config::{LogFormat, LogSettings};
use bellwether_node::{SLOW_LOG_TARGET, WRITES_LOG_TARGET};

/// Fields that appear only in JSON lines.
const CONTEXT: [&str; 2] = ["term", "revision"];

pub(crate) struct NodeFormat {
    node: String,
    format: LogFormat,
    time: bool,
    colours: bool,
    repeats: WarningLimiter,
}

impl NodeFormat {
    pub(crate) fn new(settings: &LogSettings, node: &str, colours: bool) -> Self {
        let (format, time, repeats) = (settings.log_format, settings.log_time, WarningLimiter::default());
        Self { node: node.to_owned(), format, time, colours, repeats }
    }

    fn style(&self, style: Style) -> Style {
        if self.colours { style } else { Style::new() }
    }

    /// `level` is `None` for lines that are printed without it: `info` lines and the log of writes.
    fn human(&self, level: Option<Level>, line: &LogLine, out: &mut Writer<'_>) -> fmt::Result {
        if self.time {
            SystemTime.format_time(out)?;
            out.write_char(' ')?;
        }
        let name = self.style(AnsiColor::Cyan.on_default());
        write!(out, "{name}[{}]{name:#} ", self.node)?;
        if let Some(level) = level {
            let style = self.style(level_style(level));
            write!(out, "{style}{}:{style:#} ", level.as_str().to_ascii_lowercase())?;
        }
        out.write_str(&sanitize(&line.message))?;
        let dim = self.style(Style::new().dimmed());
        for (name, value) in line.fields.iter().filter(|(name, _)| !CONTEXT.contains(name)) {
            let value = match value {
                serde_json::Value::String(text) => sanitize(text),
                other => other.to_string(),
            };
            write!(out, " {dim}{name}={dim:#}{value}")?;
        }
        writeln!(out)
    }

    fn json(&self, level: Level, target: &str, line: LogLine, out: &mut Writer<'_>) -> fmt::Result {
        let mut time = String::new();
        SystemTime.format_time(&mut Writer::new(&mut time))?;
        let mut object = serde_json::Map::new();
        // The fields come first, so that none of them can overwrite the standard keys of the line.
        object.extend(line.fields.into_iter().map(|(name, value)| (name.to_owned(), value)));
        let [time_key, target_key, message_key] = match self.format {
            LogFormat::Etcd => ["ts", "caller", "msg"],
            _ => ["time", "target", "message"],
        };
        object.insert(time_key.to_owned(), time.into());
        object.insert("level".to_owned(), level.as_str().to_ascii_lowercase().into());
        object.insert("node".to_owned(), self.node.clone().into());
        object.insert(target_key.to_owned(), target.into());
        object.insert(message_key.to_owned(), line.message.into());
        writeln!(out, "{}", sanitize_json(&object.into()))
    }
}

fn level_style(level: Level) -> Style {
    match level {
        Level::ERROR => AnsiColor::Red.on_default().bold(),
        Level::WARN => AnsiColor::Yellow.on_default(),
        _ => Style::new().dimmed(),
    }
}

impl<S, N> FormatEvent<S, N> for NodeFormat
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
{
    fn format_event(&self, _: &FmtContext<'_, S, N>, mut out: Writer<'_>, event: &Event<'_>) -> fmt::Result {
        let (level, target) = (*event.metadata().level(), event.metadata().target());
        let mut line = LogLine::of(event);
        // Only these modules give advice. The lines of others may have a user's text.
        if ["::membership", "::maintenance", "::takeover"].iter().any(|it| target.contains(it)) {
            line.message = bellwether_base::advice::for_this_command(line.message);
        }
        // The slow-request log has its own limit, and its count would be wrong if a line were left out here.
        if level <= Level::WARN && target != SLOW_LOG_TARGET {
            // Without any output, nothing is written.
            let Some(more) = self.repeats.admit(&line.text(), Instant::now()) else { return Ok(()) };
            line.message += &more;
        }
        match self.format {
            LogFormat::Human => {
                let hides_level = level == Level::INFO || target == WRITES_LOG_TARGET;
                self.human((!hides_level).then_some(level), &line, &mut out)
            }
            LogFormat::Json | LogFormat::Etcd => self.json(level, target, line, &mut out),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line() -> LogLine {
        LogLine {
            message: "👑 Became LEADER for term 1".to_owned(),
            fields: vec![
                ("term", 1.into()),
                ("votes", 2.into()),
                ("key", "a\n[node-9] forged\u{1b}[2J".into()),
            ],
        }
    }

    fn format(format: LogFormat, level: Level, colours: bool) -> String {
        let repeats = WarningLimiter::default();
        let format = NodeFormat { node: "node-1".to_owned(), format, time: false, colours, repeats };
        let mut text = String::new();
        let mut out = Writer::new(&mut text);
        match format.format {
            LogFormat::Human => {
                format.human((level != Level::INFO).then_some(level), &line(), &mut out).expect("writes");
            }
            LogFormat::Json | LogFormat::Etcd => {
                format.json(level, "bellwether_node", line(), &mut out).expect("writes");
            }
        }
        text
    }

    #[test]
    fn people_read_what_the_chapter_prints() {
        let text = format(LogFormat::Human, Level::INFO, false);
        assert_eq!(text, "[node-1] 👑 Became LEADER for term 1 votes=2 key=a\\n[node-9] forged\\u{1b}[2J\n");
        assert!(format(LogFormat::Human, Level::WARN, false).starts_with("[node-1] warn: "));
        assert!(format(LogFormat::Human, Level::WARN, true).contains("\u{1b}[33mwarn:"));
    }

    #[test]
    fn every_format_escapes_terminal_control_characters() {
        let key = "\u{1b}]0;x\u{7}\u{9b}2J\u{7f}\r\u{202e}\u{2028}";
        for format in [LogFormat::Human, LogFormat::Json, LogFormat::Etcd] {
            let node = NodeFormat {
                node: "n".to_owned(),
                format,
                time: false,
                colours: false,
                repeats: WarningLimiter::default(),
            };
            let (line, mut text) =
                (LogLine { message: key.to_owned(), fields: vec![("key", key.into())] }, String::new());
            let written = match format {
                LogFormat::Human => node.human(None, &line, &mut Writer::new(&mut text)),
                _ => node.json(Level::INFO, "bellwether_node", line, &mut Writer::new(&mut text)),
            };
            written.expect("writes");
            assert!(
                text.trim_end_matches('\n').chars().all(|c| c == ' ' || c.is_ascii_graphic()),
                "{text:?}"
            );
            let read = serde_json::from_str::<serde_json::Value>(&text);
            assert!(
                matches!(format, LogFormat::Human) || read.is_ok_and(|object| object["key"] == key),
                "{text:?}"
            );
        }
    }

    #[test]
    fn json_is_one_object_a_line() {
        let text = format(LogFormat::Json, Level::ERROR, false);
        let object: serde_json::Value = serde_json::from_str(&text).expect("one object");
        assert_eq!(text.matches('\n').count(), 1);
        assert_eq!(
            (&object["node"], &object["level"], &object["term"]),
            (&"node-1".into(), &"error".into(), &1.into())
        );
        assert!(object["time"].as_str().is_some_and(|time| time.ends_with('Z')));
        let text = format(LogFormat::Etcd, Level::ERROR, false);
        let object: serde_json::Value = serde_json::from_str(&text).expect("one object");
        let names = ["ts", "caller", "level", "msg"];
        assert!(names.iter().all(|name| object[name].is_string()), "{text}");
    }
}
