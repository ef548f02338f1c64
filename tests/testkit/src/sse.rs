//! A client for streams of server-sent events.

use http_body_util::BodyExt;
use hyper::body::Incoming;
use serde_json::Value;

use crate::{Reply, Request, Session, WAIT_TIMEOUT};

/// One event, as a browser shows it to a page.
#[derive(Clone, Debug, PartialEq)]
pub struct Event {
    pub name: String,
    pub data: Value,
}

/// An open stream.
pub struct Events {
    body: Incoming,
    /// Closes the connection when it is dropped.
    _session: Session,
    /// The text that has arrived, from the beginning of the next event.
    text: String,
    /// The last id, with which another stream can go on.
    pub cursor: Option<u64>,
}

impl Events {
    /// Opens a stream after the event with the id `cursor`. An error has the text of a refusal, or says why there was
    /// no response.
    pub async fn open(port: u16, target: &str, cursor: Option<u64>) -> Result<Self, String> {
        let opening = async {
            let mut request = Request::get(target);
            if let Some(cursor) = cursor {
                request = request.header("last-event-id", cursor.to_string());
            }
            let mut session = Session::open(port, None).await.map_err(|error| error.to_string())?;
            let response = session.begin(request).await.map_err(|error| error.to_string())?;
            if !response.status().is_success() {
                return Err(Reply::read(response).await.map(|reply| reply.text()).unwrap_or_default());
            }
            assert_eq!(response.headers()["content-type"], "text/event-stream");
            Ok(Self { body: response.into_body(), _session: session, text: String::new(), cursor })
        };
        tokio::time::timeout(WAIT_TIMEOUT, opening)
            .await
            .unwrap_or_else(|_| Err("no answer in time".to_owned()))
    }

    /// The next event. An error says why the stream has ended.
    pub async fn next(&mut self) -> Result<Event, String> {
        loop {
            if let Some(event) = self.take() {
                return Ok(event);
            }
            self.read().await?;
        }
    }

    /// Waits until the cursor has reached this revision, without an event.
    pub async fn wait_cursor(&mut self, revision: u64) {
        while self.cursor < Some(revision) {
            if let Some(event) = self.take() {
                panic!("an event came: {event:?}");
            }
            if self.cursor < Some(revision) {
                self.read().await.expect("the stream goes on");
            }
        }
    }

    async fn read(&mut self) -> Result<(), String> {
        let frame = tokio::time::timeout(WAIT_TIMEOUT, self.body.frame()).await;
        let frame = frame.map_err(|_| "nothing came in time".to_owned())?;
        let frame = frame.ok_or("the stream has ended")?.map_err(|error| error.to_string())?;
        let data = frame.into_data().map_err(|_| "the stream has ended")?;
        self.text += std::str::from_utf8(&data).expect("each part of the stream is text");
        Ok(())
    }

    /// Takes the next event that has arrived completely. Obeys the rules of the format: lines of data are
    /// joined, and an event without data is not shown.
    fn take(&mut self) -> Option<Event> {
        while let Some(end) = self.text.find("\n\n") {
            let block: String = self.text.drain(..end + 2).collect();
            let (mut name, mut data) = ("message".to_owned(), Vec::new());
            for line in block.trim_end().lines() {
                match line.split_once(": ").unwrap_or((line, "")) {
                    ("id", id) => self.cursor = Some(id.parse().expect("a revision")),
                    ("event", event) => name = event.to_owned(),
                    ("data", line) => data.push(line.to_owned()),
                    other => panic!("no field of the format: {other:?}"),
                }
            }
            if !data.is_empty() {
                return Some(Event { name, data: serde_json::from_str(&data.join("\n")).expect("JSON") });
            }
        }
        None
    }
}
