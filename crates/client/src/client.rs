//! The handle to a cluster: its endpoints, the credentials, and raw calls to nodes.

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderValue, Method, Response};
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use crate::call_queue::CallQueues;
use crate::download::{Download, RECEIPT};
use crate::idempotency::IdempotencyKeys;
use crate::internal::parse_endpoints;
use crate::leader::Route;
use crate::one_cluster::HomeCluster;
use crate::options::DEFAULT_TIMEOUT;
use crate::password::Password;
use crate::reply::{self, Cluster, NodeStatus};
use crate::token::Token;
use crate::transport::{Authorization, RawRequest, SendError, Transport};
use crate::{Error, Tls};

/// The timeout of a call to etcd's API: a node waits for a leader, and then for a majority.
pub(crate) const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// The longest error body that the client reads.
const MAX_REFUSAL_BYTES: usize = 64 * 1024;

/// A handle to a cluster. Clones share their connections and their knowledge about the leader.
#[derive(Clone)]
pub struct Client {
    pub(crate) inner: Arc<Inner>,
    pub(crate) skips_queue: bool,
}

pub(crate) struct Inner {
    pub transport: Transport,
    /// The normalised URLs, at least one.
    pub endpoints: Vec<String>,
    /// The route of the last successful write. It may be outdated, which shows when it is used.
    pub route: Mutex<Option<Route>>,
    pub queues: CallQueues,
    /// Held by the queued call that searches for the route. The others then use its result.
    pub searching: tokio::sync::Mutex<()>,
    /// Held by the call that asks the endpoints because its own node is silent. Has the last endpoint that responded,
    /// and when.
    pub probing: tokio::sync::Mutex<Option<(String, Instant)>>,
    /// `None` until the endpoints have been compared, and always if there is only one.
    pub home: Mutex<Option<HomeCluster>>,
    /// A leader that other nodes name, but that this client cannot reach.
    pub unreachable_leader: Mutex<Option<String>>,
    /// A node that has just refused a connection because it has too many. The next search for a route avoids it.
    pub full_node: Mutex<Option<String>>,
    /// Whether reads ask for the node's own state, whatever its default is.
    pub reads_locally: AtomicBool,
    /// The index of the endpoint that answered the last read.
    pub reader: AtomicUsize,
    /// The revision and the cluster of the last list. A watch usually begins there.
    pub listed: Mutex<(u64, Cluster)>,
    /// Whether the cluster uses idempotency keys, as the last status said.
    pub uses_idempotency_keys: AtomicBool,
    pub idempotency_keys: IdempotencyKeys,
    /// Each lease that is being revoked in the background holds a receiver.
    pub pending_revokes: watch::Sender<()>,
}

/// The credentials of a user.
#[derive(Clone)]
pub enum Login {
    Password {
        name: String,
        password: String,
    },
    /// The token of an earlier login. It stays valid as long as the client exists and reaches the cluster.
    Token(String),
}

impl Login {
    fn authorization(&self) -> Result<Authorization, Error> {
        Ok(match self {
            Login::Password { name, password } => {
                Authorization::Password(Arc::new(Password::new(name, password)))
            }
            Login::Token(token) => Authorization::Token(Arc::new(Token::new(token)?)),
        })
    }
}

impl Client {
    /// `endpoints` are the addresses of some nodes of one cluster, such as `localhost:4001` or
    /// `https://node-1:4000`. [`crate::internal::parse_endpoint`] describes all forms.
    pub fn new<I, S>(endpoints: I) -> Result<Self, Error>
    where
        I: IntoIterator<Item = S>,
        S: AsRef<str>,
    {
        Self::with(endpoints, None, &Tls::default())
    }

    /// Creates a client for clusters with authentication or TLS. With any TLS setting, addresses without a
    /// scheme mean `https`.
    pub fn with<I, S>(endpoints: I, login: Option<&Login>, tls: &Tls) -> Result<Self, Error>
    where
        I: IntoIterator<Item = S>,
        S: AsRef<str>,
    {
        let endpoints = parse_endpoints(endpoints, tls.is_set())?;
        let authorization = login.map(Login::authorization).transpose()?;
        // Reading the system's CAs takes a while, so this happens only for `https:`.
        let is_secure = endpoints.iter().any(|endpoint| endpoint.starts_with("https:"));
        let unused = Tls { trusts_anybody: true, ..Tls::default() };
        Self::to(endpoints, Transport::new(authorization, if is_secure { tls } else { &unused })?)
    }

    /// Reads the password of [`Login::Password`] from this file from now on, so that it can be rotated.
    pub fn follow_password_file(&self, file: PathBuf) {
        if let Some(Authorization::Password(password)) = &self.inner.transport.authorization {
            *lock(&password.file) = Some(file);
        }
    }

    /// Calls `save` with the old token and the new one whenever this client has exchanged its [`Login::Token`].
    #[doc(hidden)]
    pub fn on_token_renewal(&self, save: impl Fn(&str, &str) + Send + Sync + 'static) {
        if let Some(Authorization::Token(token)) = &self.inner.transport.authorization {
            *lock(&token.on_renewal) = Some(Box::new(save));
        }
    }

    fn to(endpoints: Vec<String>, transport: Transport) -> Result<Self, Error> {
        let inner = Inner {
            transport,
            endpoints,
            route: Mutex::default(),
            queues: CallQueues::default(),
            searching: tokio::sync::Mutex::default(),
            probing: tokio::sync::Mutex::default(),
            home: Mutex::default(),
            unreachable_leader: Mutex::default(),
            full_node: Mutex::default(),
            reads_locally: AtomicBool::new(false),
            reader: AtomicUsize::new(0),
            listed: Mutex::default(),
            uses_idempotency_keys: AtomicBool::new(false),
            idempotency_keys: IdempotencyKeys::new()?,
            pending_revokes: watch::Sender::new(()),
        };
        Ok(Self { inner: Arc::new(inner), skips_queue: false })
    }

    /// Creates the same client for other nodes.
    #[doc(hidden)]
    pub fn of<I, S>(&self, endpoints: I) -> Result<Self, Error>
    where
        I: IntoIterator<Item = S>,
        S: AsRef<str>,
    {
        let is_secure = self.inner.endpoints.iter().any(|endpoint| endpoint.starts_with("https:"));
        Self::to(parse_endpoints(endpoints, is_secure)?, self.inner.transport.clone())
    }

    /// Creates a client whose requests the node at `endpoint` passes on to the member with this name, for a member
    /// that this machine cannot reach.
    #[doc(hidden)]
    pub fn through(&self, endpoint: &str, member: &str) -> Result<Self, Error> {
        let mut transport = self.inner.transport.clone();
        transport.member =
            Some(HeaderValue::from_str(member).map_err(|error| Error::invalid(error.to_string()))?);
        Self::to(self.of([endpoint])?.endpoints().to_vec(), transport)
    }

    /// The endpoints, normalised to `http://host:port` or `https://host:port`.
    pub fn endpoints(&self) -> &[String] {
        &self.inner.endpoints
    }

    /// Whether requests may go to an address that a node has advertised. Behind a tunnel, an unrelated server may
    /// listen there. So a client with a login uses only its endpoints, and addresses that TLS verifies.
    #[doc(hidden)]
    pub fn trusts(&self, url: &str) -> bool {
        let Inner { transport, endpoints, .. } = &*self.inner;
        transport.authorization.is_none()
            || transport.verifies(url)
            || endpoints.iter().any(|given| given == url)
    }

    /// Posts JSON to a path for operators, and returns the JSON of the reply.
    #[doc(hidden)]
    pub async fn call(&self, path: &str, body: String) -> Result<Bytes, Error> {
        self.request(Method::POST, path, body).await
    }

    /// Sends a request with any method. Unless that is `GET`, tries another node only if nothing can have changed.
    #[doc(hidden)]
    pub async fn request(&self, method: Method, path: &str, body: String) -> Result<Bytes, Error> {
        let request = RawRequest::json(method, path, body);
        self.reach_cluster(CALL_TIMEOUT).await?;
        let mut unreachable = Vec::new();
        let (mut unanswered, mut unready) = (None, None);
        for endpoint in self.responsive_first() {
            match self.send(endpoint, &request, CALL_TIMEOUT).await.inspect_err(|_| self.ask_last(endpoint)) {
                Ok(response)
                    if response.status() == 503
                        && (request.method == Method::GET || reply::has_changed_nothing(&response)) =>
                {
                    unready.get_or_insert(response);
                }
                Ok(response) => return reply::call_result(&response),
                Err(error @ SendError::NotSent(_)) => unreachable.push(error.why(endpoint)),
                Err(error) if request.method == Method::GET || matches!(error, SendError::NotConnected) => {
                    unanswered = Some(error.why(endpoint));
                }
                Err(error) => return Err(Error::Unknown { why: error.why(endpoint).to_string() }),
            }
        }
        if let Some(refusal) = unready {
            return reply::call_result(&refusal);
        }
        Err(unanswered.map_or_else(
            || Error::Unreachable { why: unreachable.into_iter().collect() },
            |why| self.inner.transport.timed_out(self.endpoints(), why),
        ))
    }

    /// Otherwise a caller's retries would all wait for the same frozen node.
    pub(crate) fn ask_last(&self, endpoint: &str) {
        let endpoints = &self.inner.endpoints;
        let index = endpoints.iter().position(|it| it == endpoint).expect("one of the endpoints");
        self.inner.reader.store((index + 1) % endpoints.len(), Ordering::Relaxed);
    }

    /// All endpoints, starting with the one that responded last.
    pub(crate) fn responsive_first(&self) -> impl Iterator<Item = &String> {
        let endpoints = &self.inner.endpoints;
        endpoints.iter().cycle().skip(self.inner.reader.load(Ordering::Relaxed)).take(endpoints.len())
    }

    /// Sends one request to one node, and returns the status and text of any reply. This is for tools that
    /// show replies.
    #[doc(hidden)]
    pub async fn exchange(
        &self,
        endpoint: &str,
        method: Method,
        path: &str,
        body: String,
    ) -> Result<(u16, String), Error> {
        let request = RawRequest::json(method, path, body);
        let response = self.inner.transport.send(endpoint, &request, CALL_TIMEOUT).await;
        let response = response.map_err(|error| Error::Unreachable { why: error.why(endpoint) })?;
        Ok((response.status().as_u16(), String::from_utf8_lossy(response.body()).trim().to_owned()))
    }

    /// Starts to receive a long reply in parts. A node counts a backup only once its [`Download::receipt`] is returned.
    #[doc(hidden)]
    pub async fn download(&self, path: &str) -> Result<Download, Error> {
        let headers = vec![(RECEIPT, "wanted".to_owned())];
        let mut request = RawRequest::get(path);
        request.headers.extend(headers.iter().cloned());
        self.check_endpoints().await?;
        let (mut unreachable, mut refusal) = (Vec::new(), None);
        for endpoint in self.responsive_first() {
            let response = match self.begin(endpoint, &request).await {
                Ok(response) => response,
                Err(error) => {
                    unreachable.push(error.why(endpoint));
                    continue;
                }
            };
            if response.status().is_success() {
                return Ok(Download::new(&self.inner.transport, endpoint, path, headers, response));
            }
            let (head, body) = response.into_parts();
            let body = Limited::new(body, MAX_REFUSAL_BYTES).collect().await;
            let body = body.map(|body| body.to_bytes()).unwrap_or_default();
            // A server error concerns only this node, which may not be ready or cannot read its data, so try the next
            // one.
            let is_about_node = head.status.is_server_error();
            match reply::call_result(&Response::from_parts(head, body)) {
                Err(error) if !is_about_node => return Err(error),
                refused => refusal = refusal.or(refused.err()),
            }
        }
        Err(refusal.unwrap_or_else(|| Error::Unreachable { why: unreachable.into_iter().collect() }))
    }

    /// Posts JSON to a path at the node that leads.
    #[doc(hidden)]
    pub async fn call_leader(&self, path: &str, body: String) -> Result<Bytes, Error> {
        self.at_leader().await?.call(path, body).await
    }

    /// The status of the node at `endpoint`.
    #[doc(hidden)]
    pub async fn status_of(&self, endpoint: &str) -> Result<NodeStatus, Error> {
        self.status_within(endpoint, DEFAULT_TIMEOUT).await
    }

    pub(crate) async fn status_within(&self, endpoint: &str, limit: Duration) -> Result<NodeStatus, Error> {
        reply::parse_status(&self.get_from(endpoint, "/status", limit).await?)
    }

    /// Whether the node at `endpoint` is ready to serve, with the body of its response (`/readyz`).
    #[doc(hidden)]
    pub async fn readiness_of(&self, endpoint: &str) -> Result<Result<String, String>, Error> {
        let response = self.get_from(endpoint, "/readyz", DEFAULT_TIMEOUT).await?;
        let words = String::from_utf8_lossy(response.body()).trim().to_owned();
        Ok(if response.status().is_success() { Ok(words) } else { Err(words) })
    }

    /// Sends a request to a node of this client's cluster, and reads the whole reply within `limit`.
    pub(crate) async fn send(
        &self,
        node: &str,
        request: &RawRequest,
        limit: Duration,
    ) -> Result<Response<Bytes>, SendError> {
        self.within_cluster(node, request, |request| async move {
            self.inner
                .transport
                .send_unless(node, &request, limit, self.until_another_responds(node, limit))
                .await
        })
        .await
    }

    /// Like [`Client::send`], but returns when the reply begins.
    pub(crate) async fn begin(
        &self,
        node: &str,
        request: &RawRequest,
    ) -> Result<Response<Incoming>, SendError> {
        self.within_cluster(node, request, |request| async move {
            let give_up = timeout(CALL_TIMEOUT, self.until_another_responds(node, CALL_TIMEOUT));
            self.inner.transport.begin(node, &request, async { give_up.await.unwrap_or_default() }).await
        })
        .await
    }

    pub(crate) async fn get_from(
        &self,
        endpoint: &str,
        target: &str,
        limit: Duration,
    ) -> Result<Response<Bytes>, Error> {
        self.inner.transport.keep_login(&self.inner.endpoints).await;
        let sent = self.inner.transport.send_hedged(endpoint, &RawRequest::get(target), limit).await;
        sent.map_err(|error| match error {
            SendError::NotSent(_) => Error::Unreachable { why: error.why(endpoint) },
            _ => self.inner.transport.timed_out(&[endpoint], error.why(endpoint)),
        })
    }
}

/// No code can panic while it holds one of these locks, so the data is valid even if a lock is poisoned.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
