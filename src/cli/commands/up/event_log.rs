//! Writes to the terminal: each node's lines after the node's name, with a colour for each node, and the
//! messages of `up` itself between them. There are no colours with NO_COLOR and in pipes.
//!
//! Nodes are separate processes, so a line may arrive before an earlier line of another node. Every line
//! therefore carries its time, and waits a moment for lines that belong before it.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::Write;
use std::time::Duration;

use anstyle::{AnsiColor, Color, Style};
use tokio::sync::mpsc;
use tokio::time::Instant;

use crate::cli::ui::output;
use crate::cli::{Failure, logging};

/// Colours that are easy to tell apart on dark and light backgrounds. Red is reserved for errors.
const COLOURS: [AnsiColor; 6] = [
    AnsiColor::Cyan,
    AnsiColor::Yellow,
    AnsiColor::Magenta,
    AnsiColor::Green,
    AnsiColor::Blue,
    AnsiColor::BrightCyan,
];

/// The time that a line waits for earlier lines of other processes.
const REORDER_WINDOW: Duration = Duration::from_millis(50);

/// A line and its time. All processes share one clock, and times in RFC 3339 and UTC sort correctly as text.
struct TimedLine {
    at: String,
    text: String,
}

/// A handle for printing to the terminal. Lines appear in the order of their times.
#[derive(Clone)]
pub(crate) struct Terminal {
    /// `None` ends the output.
    lines: mpsc::UnboundedSender<Option<TimedLine>>,
    /// Says whether the lines of nodes begin with their time.
    shows_time: bool,
}

impl Terminal {
    /// Returns the terminal, and the future that writes to it until [`Terminal::close`]. A `file` takes the place of
    /// standard output.
    pub(crate) fn new(shows_time: bool, file: Option<File>) -> (Self, impl Future<Output = ()>) {
        let (lines, receiver) = mpsc::unbounded_channel();
        (Self { lines, shows_time }, print(receiver, file))
    }

    fn print(&self, at: String, text: String) {
        // Fails only after `up` has printed its last line.
        let _ = self.lines.send(Some(TimedLine { at, text }));
    }

    /// Prints one line of a node's log. Returns the time of the line. A line without a time gets `last`, the
    /// time of the line before.
    pub(crate) fn node_line(&self, index: usize, name: &str, line: &str, last: String) -> String {
        let (at, rest_of_line) = split_time(line);
        let style = Style::new().fg_color(Some(Color::Ansi(COLOURS[index % COLOURS.len()])));
        let time =
            at.filter(|_| self.shows_time && rest_of_line.len() < line.len()).map(|at| format!("{at} "));
        let (time, rest_of_line) = (time.unwrap_or_default(), without_name(name, rest_of_line));
        let at = at.map_or(last, str::to_owned);
        self.print(at.clone(), format!("{time}{style}[{name}]{style:#} {rest_of_line}"));
        at
    }

    /// Prints a message of `up` itself.
    pub(crate) fn say(&self, text: &str) {
        self.say_at(logging::now(), text);
    }

    /// Prints a message about an event at the time `at`.
    pub(crate) fn say_at(&self, at: String, text: &str) {
        let style = Style::new().bold();
        self.print(at, format!("{style}{text}{style:#}"));
    }

    /// Prints text that users copy, without any style.
    pub(crate) fn plain(&self, text: &str) {
        self.print(logging::now(), text.to_owned());
    }

    /// Ends the output.
    pub(crate) fn close(&self) {
        let _ = self.lines.send(None);
    }
}

/// Writes the lines. If that fails, the cluster goes on without its output, because clients may depend on it.
async fn print(lines: mpsc::UnboundedReceiver<Option<TimedLine>>, file: Option<File>) {
    let write = |text: &str| match file.as_ref() {
        Some(mut file) => writeln!(file, "{}", anstream::adapter::strip_str(text))
            .map_err(|error| Failure::error(format!("cannot write the nodes' log: {error}"))),
        None => output::line(text),
    };
    if let Err(failure) = print_in_order(lines, write).await {
        failure.hint("the cluster goes on without its output").report();
    }
}

async fn print_in_order(
    mut lines: mpsc::UnboundedReceiver<Option<TimedLine>>,
    write: impl Fn(&str) -> Result<(), Failure>,
) -> Result<(), Failure> {
    // Sorted by time; lines with the same time keep the order of their arrival.
    let mut held = BTreeMap::<(String, u64), (Instant, String)>::new();
    let mut count = 0;
    loop {
        let due = held.first_key_value().map(|(_, (arrived_at, _))| *arrived_at + REORDER_WINDOW);
        tokio::select! { biased;
            () = tokio::time::sleep_until(due.unwrap_or_else(Instant::now)), if due.is_some() => {
                if let Some((_, (_, text))) = held.pop_first() {
                    write(&text)?;
                }
            }
            line = lines.recv() => match line.flatten() {
                Some(TimedLine { at, text }) => {
                    count += 1;
                    held.insert((at, count), (Instant::now(), text));
                }
                None => return held.values().try_for_each(|(_, text)| write(text)),
            },
        }
    }
}

/// Splits a line into its time and the rest. JSON lines stay whole.
fn split_time(line: &str) -> (Option<&str>, &str) {
    const JSON_TIME: &str = "\"time\":\"";
    if line.starts_with('{') {
        let time = line.split_once(JSON_TIME).and_then(|(_, rest)| rest.split('"').next());
        return (time, line);
    }
    match line.split_once(' ') {
        Some((time, rest)) if time.ends_with('Z') && time.starts_with(|c: char| c.is_ascii_digit()) => {
            (Some(time), rest)
        }
        _ => (None, line),
    }
}

/// Removes the node's name, which lines for people contain. JSON lines and panics do not have it.
fn without_name<'a>(name: &str, line: &'a str) -> Cow<'a, str> {
    let rest = line
        .strip_prefix('[')
        .and_then(|line| line.strip_prefix(name))
        .and_then(|line| line.strip_prefix("] "));
    rest.unwrap_or(line).into()
}

/// The facts on which the examples depend.
#[derive(Default)]
pub(crate) struct Hints {
    /// Set if the directory is not the default.
    pub data_dir: Option<String>,
    /// The CA of the nodes' certificates, if they speak TLS.
    pub ca: Option<String>,
}

impl Hints {
    pub(crate) fn scheme(&self) -> &'static str {
        if self.ca.is_some() { "https" } else { "http" }
    }
}

/// The examples that are printed when the cluster is ready, for the nodes in their current roles.
pub(crate) fn example_commands(leader: (&str, u16), follower: Option<(&str, u16)>, hints: &Hints) -> String {
    let (name, port) = leader;
    let other = follower.unwrap_or(leader);
    let dir = hints
        .data_dir
        .as_ref()
        .map(|dir| format!(" {}", output::shell::flag("--data-dir", dir)))
        .unwrap_or_default();
    let scheme = hints.scheme();
    let (curl, etcdctl) = match hints.ca.as_deref().map(output::shell::word) {
        None => ("curl".to_owned(), String::new()),
        Some(ca) => (
            format!("curl --cacert {ca}"),
            format!(
                "\n  as etcd's users do       etcdctl --cacert {ca} --endpoints https://localhost:{port} get name"
            ),
        ),
    };
    format!(
        "
  write to the leader      {curl} -X PUT {scheme}://localhost:{port}/key/name -H 'Content-Type: application/json' -d '\"Alice\"'
  read from {:<14} {curl} {scheme}://localhost:{}/key/name
  ask {:<20} {curl} {scheme}://localhost:{}/status{etcdctl}
  kill the leader, watch   bellwether node kill {name}{dir}
  bring it back            bellwether node start {name}{dir}
",
        other.0, other.1, other.0, other.1
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_name_is_shown_once() {
        assert_eq!(without_name("node-1", "[node-1] hello"), "hello");
        assert_eq!(without_name("node-1", "[node-10] hello"), "[node-10] hello");
        assert_eq!(without_name("node-1", "{\"level\":1}"), "{\"level\":1}");
    }

    #[test]
    fn a_line_is_split_into_its_time_and_the_rest() {
        let at = "2026-01-02T03:04:05.678901Z";
        assert_eq!(split_time(&format!("{at} [node-1] hello")), (Some(at), "[node-1] hello"));
        let json = format!("{{\"message\":\"hello\",\"time\":\"{at}\"}}");
        assert_eq!(split_time(&json), (Some(at), &*json));
        assert_eq!(split_time("thread 'main' panicked"), (None, "thread 'main' panicked"));
        assert_eq!(logging::now().len(), at.len());
    }

    #[test]
    fn the_curl_examples_use_the_leader_and_a_follower() {
        let hints = Hints { data_dir: Some("/tmp/x".to_owned()), ca: None };
        let text = example_commands(("node-2", 4002), Some(("node-1", 4001)), &hints);
        assert!(text.contains("PUT http://localhost:4002/key/name"));
        assert!(text.contains("curl http://localhost:4001/key/name"));
        assert!(text.contains("node kill node-2 --data-dir /tmp/x"));
    }
}
