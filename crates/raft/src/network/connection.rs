//! One connection to another member: how it is made, and how to tell that it is dead.
//!
//! TCP does not report a link that drops all packets, so a ping has to find out. But on a slow link, a ping may wait
//! for seconds behind the entries that were sent before it. A connection therefore counts as dead only if nothing at
//! all arrives for as long as those bytes can take.

use std::collections::BTreeSet;
use std::error::Error;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use futures::FutureExt;
use futures::future::{BoxFuture, join, join_all};
use parking_lot::Mutex;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tonic::Status;
use tonic::transport::{Channel, Endpoint};

use bellwether_base::env::Net;
use bellwether_base::env::tls::ConnectFault;
use bellwether_base::metrics::{Counted, Traffic};
use bellwether_base::proto::peer::peer_client::PeerClient;
use bellwether_base::proto::peer::{Header, Ping};

use super::super::timing::Timing;
use super::MAX_MESSAGE_BYTES;
use super::ask::{Answer, Question, Questions, is_about_one_question};

/// The interval of HTTP/2's own pings, on a connection for a single call.
const SINGLE_CALL_PING_INTERVAL: Duration = Duration::from_secs(1);
/// The time for which a connection remembers a cancelled call, in order to ignore its late response. h2 measures it
/// by the system's clock, which a simulation does not control, so it is too long to matter.
const RESET_STREAM_DURATION: Duration = Duration::from_secs(24 * 60 * 60);
/// The HTTP/2 windows. A full message of entries fits without waiting for an update.
const STREAM_WINDOW_BYTES: u32 = 4 * 1024 * 1024;
const CONNECTION_WINDOW_BYTES: u32 = 8 * 1024 * 1024;
/// Limit of the bytes that a ping may have to wait for. Only a fast link carries more between two pings.
const MAX_QUEUED_BYTES: u64 = 2 * 1024 * 1024;

pub type Client = PeerClient<Channel>;

/// The host and port of `http://host:port`. Whether members speak TLS does not depend on the scheme,
/// which is for clients.
pub fn authority(url: &str) -> &str {
    url.split_once("://").map_or(url, |(_, rest)| rest).trim_end_matches('/')
}

/// Adds to `urls` each of the `candidates` that leads to the same socket as one of them, such as its host's address.
pub async fn add_aliases(net: &dyn Net, urls: &mut BTreeSet<String>, candidates: &BTreeSet<String>) {
    let look_up =
        async |urls: &BTreeSet<String>| join_all(urls.iter().map(|url| net.look_up(authority(url)))).await;
    let (known, found) = join(look_up(urls), look_up(candidates)).await;
    let known = known.concat();
    let aliases =
        candidates.iter().zip(found).filter(|(_, sockets)| sockets.iter().any(|it| known.contains(it)));
    urls.extend(aliases.map(|(url, _)| url.clone()));
}

/// The innermost error, which says what happened.
pub fn root_cause<'a>(error: &'a (dyn Error + 'static)) -> &'a (dyn Error + 'static) {
    let mut cause = error;
    while let Some(source) = cause.source() {
        cause = source;
    }
    cause
}

/// Connects for a single call, for example to a peer whose member id is not known yet.
pub async fn dial(net: &Arc<dyn Net>, url: &str, timing: Timing) -> Result<Client, tonic::transport::Error> {
    let endpoint = endpoint(url)?
        .http2_keep_alive_interval(SINGLE_CALL_PING_INTERVAL)
        .keep_alive_timeout(timing.idle_timeout());
    connect(net.clone(), endpoint, timing, Default::default()).await
}

fn endpoint(url: &str) -> Result<Endpoint, tonic::transport::Error> {
    Ok(Endpoint::from_shared(format!("http://{}", authority(url)))?
        .tcp_nodelay(true)
        .http2_reset_stream_duration(RESET_STREAM_DURATION)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES))
}

/// Counts the bytes in both `counters`. Boxed for the same reason as `Node::run`.
fn connect(
    net: Arc<dyn Net>,
    endpoint: Endpoint,
    timing: Timing,
    counters: [Traffic; 2],
) -> BoxFuture<'static, Result<Client, tonic::transport::Error>> {
    let connector = tower::service_fn(move |uri: http::Uri| {
        let (net, [one, other]) = (net.clone(), counters.clone());
        async move {
            let authority = uri.authority().map_or("", |authority| authority.as_str());
            let connecting = tokio::time::timeout(timing.handshake(), net.connect_as_member(authority));
            let stream = connecting.await.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))??;
            let stream = Counted { stream: Counted { stream, traffic: one }, traffic: other };
            Ok::<_, io::Error>(hyper_util::rt::TokioIo::new(stream))
        }
    });
    Box::pin(async move {
        let channel = endpoint.connect_with_connector(connector).await?;
        Ok(PeerClient::new(channel)
            .max_decoding_message_size(MAX_MESSAGE_BYTES)
            .max_encoding_message_size(MAX_MESSAGE_BYTES))
    })
}

/// A connection to a known member, with its stream of questions.
pub struct Connection {
    client: Client,
    header: Header,
    questions: Mutex<Option<Questions>>,
    /// The bytes of this connection alone.
    traffic: Traffic,
    /// The number of bytes that were sent before the last answered question.
    delivered_bytes: Arc<AtomicU64>,
    /// True once the member has answered a ping, which proves that it accepts the header.
    admitted: AtomicBool,
    closed: CancellationToken,
}

impl Connection {
    /// `total` counts the bytes of all connections to the member.
    pub async fn open(
        net: Arc<dyn Net>,
        url: &str,
        header: Header,
        timing: Timing,
        total: Traffic,
    ) -> Result<Self, String> {
        let traffic = Traffic::default();
        let connecting = async { connect(net, endpoint(url)?, timing, [traffic.clone(), total]).await };
        let client = connecting
            .await
            .map_err(|error| format!("cannot reach {url}: {}", ConnectFault::describe(&error)))?;
        Ok(Self {
            client,
            header,
            questions: Mutex::default(),
            traffic,
            delivered_bytes: Arc::default(),
            admitted: AtomicBool::new(false),
            closed: CancellationToken::new(),
        })
    }

    pub fn client(&self) -> Client {
        self.client.clone()
    }

    /// Sends the question before this function returns. The future waits for the response.
    pub fn ask(&self, question: Question) -> impl Future<Output = Result<Answer, Status>> + Send + use<> {
        let mut questions = self.questions.lock();
        if questions.take_if(|questions| questions.has_ended()).is_some() {
            self.admitted.store(false, Ordering::Relaxed);
        }
        let (delivered_bytes, sent_before) = (self.delivered_bytes.clone(), self.traffic.sent.get());
        let questions = questions.get_or_insert_with(|| Questions::start(self.client(), self.header.clone()));
        questions.ask(question).inspect(move |answer| {
            if answer.as_ref().err().is_none_or(is_about_one_question) {
                delivered_bytes.fetch_max(sent_before, Ordering::Relaxed);
            }
        })
    }

    /// Like [`Connection::ask`], for a ping. It has no deadline.
    pub fn send_ping(&self, ping: Ping) -> impl Future<Output = Result<(), Status>> + Send + use<> {
        let answer = self.ask(Question::Ping(ping));
        async move {
            match answer.await {
                // Even a refusal shows that the member is there.
                Err(status) if !is_about_one_question(&status) => Err(status),
                _ => Ok(()),
            }
        }
    }

    /// Pings the member, and fails if the connection is dead. Returns the round trip, unless it includes the
    /// time that the member took to admit this node.
    pub async fn ping(&self, ping: Ping, timing: Timing) -> Result<Option<Duration>, Status> {
        let began = Instant::now();
        let mut answer = pin!(self.send_ping(ping));
        let was_admitted = self.is_admitted();
        let silence =
            if was_admitted { timing.idle_timeout() } else { timing.idle_timeout().max(timing.handshake()) };

        let (mut heard_at, mut received) = (began, self.received_bytes());
        loop {
            let queued = self.traffic.sent.get().saturating_sub(self.delivered_bytes.load(Ordering::Relaxed));
            let due = heard_at + silence + Timing::transmission(queued.min(MAX_QUEUED_BYTES));
            if Instant::now() >= due {
                return Err(Status::deadline_exceeded(format!("no answer for {:.1?}", heard_at.elapsed())));
            }
            if let Ok(answered) = tokio::time::timeout_at(due, &mut answer).await {
                answered?;
                break;
            }
            if std::mem::replace(&mut received, self.received_bytes()) != received {
                heard_at = Instant::now();
            }
        }

        self.admitted.store(true, Ordering::Relaxed);
        Ok(was_admitted.then(|| began.elapsed()))
    }

    pub fn is_admitted(&self) -> bool {
        self.admitted.load(Ordering::Relaxed)
    }

    pub(crate) fn received_bytes(&self) -> u64 {
        self.traffic.received.get()
    }

    /// Fails all open questions. The next user of the lane gets a new connection.
    pub fn close(&self) {
        self.closed.cancel();
        *self.questions.lock() = None;
    }

    pub fn is_closed(&self) -> bool {
        self.closed.is_cancelled()
    }

    /// The output of `future`, or `None` if the connection is closed first.
    pub(crate) async fn unless_closed<F: Future>(&self, future: F) -> Option<F::Output> {
        self.closed.run_until_cancelled(future).await
    }

    pub async fn closed(&self) {
        self.closed.cancelled().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_authority_is_the_host_and_port_of_a_url() {
        assert_eq!(authority("http://node1:4000"), "node1:4000");
        assert_eq!(authority("http://node1:4000/"), "node1:4000");
    }
}
