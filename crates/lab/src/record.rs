//! Records a lesson: the events of all nodes (`GET /v1/events`) and the lesson's texts, from which
//! `web::recording` makes one page that any browser plays back without a cluster.

use std::sync::Arc;
use std::time::Duration;

use bellwether_client::{Client, Error};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

/// The pause before the next attempt to reach a node.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// Long enough to reach a node that has just started, and to get its events, which it sends ten times a second.
const CATCH_UP_DELAY: Duration = Duration::from_millis(400);

pub struct Recording {
    lines: Arc<Lines>,
    _listening: JoinSet<()>,
}

struct Lines {
    began: Instant,
    /// One JSON object per line.
    text: Mutex<String>,
}

impl Lines {
    fn add(&self, mut line: Value) {
        line["at"] = json!(self.began.elapsed().as_millis() as u64);
        *self.text.lock() += &format!("{line}\n");
    }
}

impl Recording {
    pub fn begin(client: &Client) -> Result<Self, Error> {
        let lines = Arc::new(Lines { began: Instant::now(), text: Mutex::default() });
        let mut listening = JoinSet::new();
        for url in client.endpoints() {
            listening.spawn(listen(client.of([url])?, url.clone(), lines.clone()));
        }
        Ok(Self { lines, _listening: listening })
    }

    /// Records a line of the lesson's text.
    pub fn say(&self, line: &str) {
        self.lines.add(json!({"say": line}));
    }

    /// Waits for the events that have happened so far. A step takes milliseconds, so otherwise the next text would
    /// come before them, and a node that the next step kills would take its own with it.
    pub async fn catch_up(&self) {
        sleep(CATCH_UP_DELAY).await;
    }

    /// All that has been recorded, as one JSON object per line.
    pub fn lines(&self) -> String {
        self.lines.text.lock().clone()
    }
}

async fn listen(client: Client, url: String, lines: Arc<Lines>) {
    loop {
        // The stream ends when the node ends, and starts again when the node runs again.
        let _ = record(&client, &url, &lines).await;
        lines.add(json!({"url": url, "event": "gone"}));
        sleep(RETRY_INTERVAL).await;
    }
}

async fn record(client: &Client, url: &str, lines: &Lines) -> Result<(), Error> {
    let mut events = client.download("/v1/events").await?;
    // A part may end in the middle of a character.
    let mut bytes = Vec::new();
    while let Some(part) = events.next().await? {
        bytes.extend_from_slice(&part);
        while let Some(end) = bytes.windows(2).position(|pair| pair == b"\n\n") {
            let event = String::from_utf8_lossy(bytes.drain(..end + 2).as_slice()).into_owned();
            let field =
                |name: &str| event.lines().find_map(|line| line.strip_prefix(name)).unwrap_or_default();
            let data: Value = serde_json::from_str(field("data: ")).unwrap_or_default();
            lines.add(json!({"url": url, "event": field("event: "), "data": data}));
        }
    }
    Ok(())
}
