//! A mock node: HTTP/1.1 over TCP. A closure decides each response, and the node counts the requests.

use std::sync::{Arc, Mutex};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

/// The reaction of the test node to a request.
#[derive(Clone, Debug)]
pub(crate) enum Behavior {
    Reply(u16, String),
    /// Waits first, like a node with a slow disk.
    After(std::time::Duration, Box<Behavior>),
    /// Reads the request, then closes the connection. The client cannot know the outcome.
    Break,
    /// Reads the request and never answers, like a paused process.
    Hang,
    /// Sends server-sent events, and then nothing more.
    Events(String),
    /// Sends server-sent events, and then closes the connection.
    EventsThenBreak(String),
}

pub(crate) struct MockNode {
    pub url: String,
    seen: Arc<Mutex<Vec<SeenRequest>>>,
}

#[derive(Clone)]
struct SeenRequest {
    /// Such as `PUT /key/a?timeout=5000ms`.
    line: String,
    /// All lines of the head, in lower case.
    head: String,
}

impl MockNode {
    /// `answer` gets the request line (`PUT /key/a?timeout=5000ms`).
    pub(crate) async fn start(answer: impl Fn(&str) -> Behavior + Send + Sync + 'static) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let url = format!("http://{}", listener.local_addr().expect("bound"));
        let (seen, answer) = (Arc::new(Mutex::new(Vec::new())), Arc::new(answer));
        let log = seen.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(serve(stream, log.clone(), answer.clone()));
            }
        });
        Self { url, seen }
    }

    /// The values of a header in all requests with this method. Requests without the header are left out.
    pub(crate) fn headers(&self, method: &str, name: &str) -> Vec<String> {
        let seen = self.seen.lock().expect("not poisoned").clone();
        let asked = seen.iter().filter(|asked| asked.line.starts_with(method));
        let value = |asked: &SeenRequest| {
            asked.head.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": ").map(str::to_owned))
        };
        asked.filter_map(value).collect()
    }

    /// The number of requests with this method that have arrived.
    pub(crate) fn count(&self, method: &str) -> usize {
        self.seen().iter().filter(|line| line.starts_with(method)).count()
    }

    pub(crate) fn seen(&self) -> Vec<String> {
        self.seen.lock().expect("not poisoned").iter().map(|asked| asked.line.clone()).collect()
    }
}

/// A URL that refuses connections.
pub(crate) async fn closed_port() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    format!("http://{}", listener.local_addr().expect("bound"))
}

async fn serve(
    mut stream: TcpStream,
    seen: Arc<Mutex<Vec<SeenRequest>>>,
    answer: Arc<impl Fn(&str) -> Behavior + Send + Sync>,
) {
    let mut buffer = Vec::new();
    while let Some(asked) = request(&mut stream, &mut buffer).await {
        let mut behavior = answer(&asked.line);
        seen.lock().expect("not poisoned").push(asked);
        while let Behavior::After(delay, then) = behavior {
            tokio::time::sleep(delay).await;
            behavior = *then;
        }
        match behavior {
            Behavior::After(..) => unreachable!("the loop has waited"),
            Behavior::Break => return,
            Behavior::Hang => std::future::pending::<()>().await,
            Behavior::Events(ref text) | Behavior::EventsThenBreak(ref text) => {
                let head = "HTTP/1.1 200 OK\r\ncontent-type: text/event-stream\r\n\r\n";
                let sent = stream.write_all(format!("{head}{text}").as_bytes()).await;
                if sent.is_err() || matches!(behavior, Behavior::EventsThenBreak(_)) {
                    return;
                }
                std::future::pending::<()>().await;
            }
            Behavior::Reply(status, body) => {
                let head = format!(
                    "HTTP/1.1 {status} X\r\ncontent-type: application/json\r\netag: \"7\"\r\ncontent-length: {}\r\n\r\n",
                    body.len()
                );
                if stream.write_all(format!("{head}{body}").as_bytes()).await.is_err() {
                    return;
                }
            }
        }
    }
}

/// Reads one request with its body; `None` at the end of the connection.
async fn request(stream: &mut TcpStream, buffer: &mut Vec<u8>) -> Option<SeenRequest> {
    loop {
        if let Some(end) = buffer.windows(4).position(|window| window == b"\r\n\r\n") {
            let head = String::from_utf8_lossy(&buffer[..end]).to_ascii_lowercase();
            let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
            let total = end + 4 + length.map_or(0, |length| length.trim().parse().expect("a length"));
            if buffer.len() >= total {
                let line = String::from_utf8_lossy(&buffer[..end]);
                let line = line.lines().next().unwrap_or_default().trim_end_matches(" HTTP/1.1").to_owned();
                buffer.drain(..total);
                return Some(SeenRequest { line, head });
            }
        }
        let mut chunk = [0; 4096];
        match stream.read(&mut chunk).await {
            Ok(0) | Err(_) => return None,
            Ok(read) => buffer.extend_from_slice(&chunk[..read]),
        }
    }
}
