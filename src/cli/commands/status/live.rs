//! `bellwether status --watch`: the state of all nodes, redrawn every second.
//!
//! Two figures come from the counters in `/metrics`, and need two samples: client requests per second, and the mean
//! fsync latency of the log.

use std::collections::BTreeMap;
use std::io;
use std::time::{Duration, Instant};

use anstyle::{AnsiColor, Style};
use bellwether_client::Client;
use http::Method;
use rustix::termios::tcgetwinsize;
use tokio::time::{MissedTickBehavior, interval, timeout};

use super::{Row, collect, or_dash, silent};
use crate::cli::Failure;
use crate::cli::child::Signals;
use crate::cli::ui::output;

const INTERVAL: Duration = Duration::from_secs(1);
const REQUESTS: &str = "bellwether_request_duration_seconds_count{";
const SYNCS: &str = "bellwether_log_fsync_duration_seconds_count";
const SYNC_SECONDS: &str = "bellwether_log_fsync_duration_seconds_sum";
/// The labels of client requests. Other requests only monitor the node, as this command does.
const CLIENT_REQUEST_LABELS: [&str; 3] = ["method=\"grpc\"", "route=\"/key/", "route=\"/v1/"];

const COLUMNS: usize = 9;
/// A narrow terminal cuts off the last columns.
const HEAD: [&str; COLUMNS] =
    ["NODE", "ROLE", "TERM", "REVISION", "LAG", "REQ/S", "SYNC", "READY", "ENDPOINT"];

/// Shows the nodes until a signal ends this process.
pub(crate) async fn watch(client: &Client) -> Result<(), Failure> {
    let (mut signals, mut screen, mut before) = (Signals::listen()?, Screen::default(), BTreeMap::new());
    let mut ticks = interval(INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        let poll = async {
            ticks.tick().await;
            poll_nodes(client, &mut before).await
        };
        screen.show(&signals.unless_terminated(poll).await?)?;
    }
}

/// A line of the table, and its colour.
type Line = (Style, String);

async fn poll_nodes(client: &Client, before: &mut BTreeMap<String, Counters>) -> Vec<Line> {
    let (rows, unreachable) = collect(client).await;
    let (mut styles, mut cells) = (vec![Style::new().bold()], Vec::new());
    for row in &rows {
        let now = Counters::of(&row.client, &row.client.endpoints()[0]).await;
        let rates = now.zip(before.get(&row.endpoint)).and_then(|(now, before)| now.since(before));
        before.remove(&row.endpoint);
        before.extend(now.map(|now| (row.endpoint.clone(), now)));
        styles.push(style(row));
        cells.push(cells_of(row, rates));
    }
    for member in silent(&rows) {
        let mut line: [String; COLUMNS] = std::array::from_fn(|_| "-".to_owned());
        (line[0], line[1], line[COLUMNS - 1]) = (member.node_id, "silent".to_owned(), member.url);
        styles.push(AnsiColor::Red.on_default());
        cells.push(line);
    }
    let table = output::table(HEAD, cells);
    let mut lines: Vec<Line> = styles.into_iter().zip(table.lines().map(str::to_owned)).collect();
    if rows.is_empty() {
        lines.extend(unreachable.into_iter().map(|why| (AnsiColor::Red.on_default(), why.to_string())));
    }
    lines
}

fn style(row: &Row) -> Style {
    match (&row.ready, row.status.leads()) {
        (Err(_), _) => AnsiColor::Red.on_default(),
        (Ok(_), true) => AnsiColor::Green.on_default(),
        (Ok(_), false) => Style::new(),
    }
}

fn cells_of(row: &Row, rates: Option<Rates>) -> [String; COLUMNS] {
    let sync = rates.and_then(|rates| rates.sync_ms);
    [
        row.status.node_id.clone(),
        row.status.role.clone(),
        row.status.term.to_string(),
        or_dash(row.status.revision),
        or_dash(row.lag()),
        or_dash(rates.map(|rates| format!("{:.0}", rates.requests))),
        or_dash(sync.map(|ms| format!("{ms:.1} ms"))),
        row.readiness(),
        row.endpoint.clone(),
    ]
}

/// The counters of a node since its boot.
#[derive(Clone, Copy, Debug)]
struct Counters {
    at: Instant,
    requests: f64,
    syncs: f64,
    sync_seconds: f64,
}

/// The rates between two samples.
#[derive(Clone, Copy, Debug, PartialEq)]
struct Rates {
    /// Completed requests per second.
    requests: f64,
    /// `None` if nothing was written.
    sync_ms: Option<f64>,
}

impl Counters {
    async fn of(client: &Client, endpoint: &str) -> Option<Self> {
        let asked = client.exchange(endpoint, Method::GET, "/metrics", String::new());
        match timeout(INTERVAL, asked).await {
            Ok(Ok((200, metrics))) => Some(Self::read(&metrics, Instant::now())),
            _ => None,
        }
    }

    fn read(metrics: &str, at: Instant) -> Self {
        let mut counters = Self { at, requests: 0.0, syncs: 0.0, sync_seconds: 0.0 };
        for (name, number) in metrics.lines().filter_map(|line| line.rsplit_once(' ')) {
            let number = number.parse().unwrap_or_default();
            match name {
                SYNCS => counters.syncs = number,
                SYNC_SECONDS => counters.sync_seconds = number,
                _ if name.starts_with(REQUESTS)
                    && CLIENT_REQUEST_LABELS.iter().any(|label| name.contains(label)) =>
                {
                    counters.requests += number;
                }
                _ => {}
            }
        }
        counters
    }

    /// Returns `None` if the node has restarted in between.
    fn since(&self, before: &Self) -> Option<Rates> {
        let (requests, syncs) = (self.requests - before.requests, self.syncs - before.syncs);
        let seconds = self.at.duration_since(before.at).as_secs_f64();
        let is_same_boot = requests >= 0.0 && syncs >= 0.0 && seconds > 0.0;
        is_same_boot.then(|| Rates {
            requests: requests / seconds,
            sync_ms: (syncs > 0.0).then(|| (self.sync_seconds - before.sync_seconds) * 1000.0 / syncs),
        })
    }
}

/// The area of the terminal in which the table is redrawn.
#[derive(Default)]
struct Screen {
    /// The lines that the next table covers.
    lines: usize,
}

impl Screen {
    /// If this is no terminal, the tables follow each other, with an empty line in between.
    fn show(&mut self, lines: &[Line]) -> Result<(), Failure> {
        let stdout = io::stdout();
        let is_dumb = std::env::var_os("TERM").is_none_or(|term| term == "dumb");
        let size = tcgetwinsize(&stdout).ok().filter(|size| !is_dumb && size.ws_col > 1 && size.ws_row > 1);
        let Some(size) = size else { return output::row(render_lines(lines, None)) };
        // The cursor needs the last line and the last column.
        let lines = &lines[..lines.len().min(usize::from(size.ws_row) - 1)];
        if self.lines > 0 {
            output::control(&format!("\x1b[{}A", self.lines))?;
        }
        self.lines = lines.len();
        output::print(render_lines(lines, Some(usize::from(size.ws_col) - 1)))?;
        // Removes what is left of a longer table.
        output::control("\x1b[J")
    }
}

/// With a width, each line is truncated or padded, so that it fully overwrites the previous one.
fn render_lines(lines: &[Line], width: Option<usize>) -> String {
    let paint = |(style, line): &Line| match width {
        Some(width) => format!("{style}{line:<width$.width$}{style:#}\n"),
        None => format!("{style}{line}{style:#}\n"),
    };
    lines.iter().map(paint).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rates_need_two_samples_from_the_same_boot() {
        let metrics = |requests: u32, syncs: u32, seconds: f64| {
            format!(
                "# TYPE x histogram\n\
                 bellwether_request_duration_seconds_count{{method=\"GET\",route=\"/key/{{key}}\",status=\"2xx\"}} {requests}\n\
                 bellwether_request_duration_seconds_count{{method=\"grpc\",route=\"KV/Put\",status=\"2xx\"}} 1\n\
                 bellwether_request_duration_seconds_count{{method=\"GET\",route=\"/metrics\",status=\"2xx\"}} {syncs}\n\
                 bellwether_log_fsync_duration_seconds_sum {seconds}\n\
                 bellwether_log_fsync_duration_seconds_count {syncs}\n# EOF"
            )
        };
        let start = Instant::now();
        let before = Counters::read(&metrics(10, 4, 1.0), start);
        let after = Counters::read(&metrics(30, 8, 1.5), start + Duration::from_secs(2));
        assert_eq!(after.since(&before), Some(Rates { requests: 10.0, sync_ms: Some(125.0) }));
        assert_eq!(before.since(&after), None, "it has started again");
        let idle = Counters { at: start + Duration::from_secs(1), ..before };
        assert_eq!(idle.since(&before), Some(Rates { requests: 0.0, sync_ms: None }));
    }

    #[test]
    fn lines_fit_the_terminal() {
        let lines = [(Style::new(), "éabc".to_owned()), (Style::new(), "d".to_owned())];
        assert_eq!(render_lines(&lines, Some(3)), "éab\nd  \n");
        assert_eq!(render_lines(&lines, None), "éabc\nd\n");
    }
}
