//! Every request that a node serves, and a client that sends them all at once.

use std::sync::Arc;

use bellwether_api::policy::AccessLevel;
use bellwether_etcd_api::ETCD_DESCRIPTORS;
use bellwether_http::routes::{HTTP, LAB_PREFIX, RouteSpec};
use bellwether_server::routes::CALLS;
use bytes::Bytes;
use h2::client::SendRequest;
use http::{HeaderMap, Method};
use parking_lot::Mutex;
use prost::Message;
use prost_reflect::{DescriptorPool, DeserializeOptions, DynamicMessage};
use serde_json::json;
use tokio::net::TcpStream;
use tokio::task::JoinSet;

use crate::support::{WAIT_TIMEOUT, eventually};

/// The key `a` in base64, which is also the name of a user and of a role.
pub const VICTIM: &str = "YQ==";
/// It is 77 in hexadecimal.
pub const LEASE: &str = "119";

#[derive(Clone, Debug)]
pub struct Attempt {
    pub method: Method,
    pub target: String,
    pub level: AccessLevel,
    is_grpc: bool,
    body: Bytes,
}

/// All routes at each consistency, and all calls over gRPC and over JSON. `new_member` is a URL to add.
pub fn all_attempts(new_member: &str) -> Vec<Attempt> {
    let mut attempts: Vec<Attempt> = HTTP.iter().flat_map(|route| of_route(route, new_member)).collect();

    let descriptors = DescriptorPool::decode(ETCD_DESCRIPTORS).expect("descriptors");
    let methods: Vec<_> = descriptors.services().flat_map(|it| Vec::from_iter(it.methods())).collect();
    let mut described = 0;
    for call in CALLS {
        let method = methods.iter().find(|method| method.full_name() == call.name.replace('/', "."));
        described += usize::from(method.is_some());

        // Each message takes the fields that it has.
        let options = DeserializeOptions::new().deny_unknown_fields(false);
        let mut messages = Vec::from([false, true].map(|is_local| {
            let message = DynamicMessage::deserialize_with_options(
                method?.input(),
                fields(new_member, is_local),
                &options,
            );
            Some(message.unwrap_or_else(|error| panic!("{}: {error}", call.name)))
        }));
        messages.dedup();

        for message in messages {
            let encoded = message.as_ref().map(Message::encode_to_vec).unwrap_or_default();
            let body = [&[0], &(encoded.len() as u32).to_be_bytes()[..], &encoded].concat().into();
            let target = format!("/{}", call.name);
            let grpc = Attempt { method: Method::POST, target, level: call.terms.right, is_grpc: true, body };
            for path in call.json {
                let body = serde_json::to_vec(&message).expect("JSON").into();
                attempts.push(Attempt { target: (*path).to_owned(), is_grpc: false, body, ..grpc.clone() });
            }
            attempts.push(grpc);
        }
    }
    assert_eq!(described, methods.len(), "the table of calls has every method of the descriptors");
    attempts
}

fn fields(new_member: &str, is_local: bool) -> serde_json::Value {
    let operation = if is_local { "request_range" } else { "request_put" };
    json!({
        "key": VICTIM, "value": "MQ==", "prev_kv": true, "serializable": is_local, "linearizable": !is_local,
        "success": [{operation: {"key": VICTIM, "serializable": true}}],
        "create_request": {"key": VICTIM, "start_revision": "1"},
        "ID": LEASE, "TTL": "100", "keys": true, "lease": LEASE,
        "leader": {"name": VICTIM, "key": VICTIM, "rev": "2", "lease": LEASE},
        "name": VICTIM, "password": "guessed", "user": VICTIM, "role": VICTIM, "perm": {"key": VICTIM},
        "peerURLs": [new_member], "action": u8::from(!is_local), "alarm": "NOSPACE",
    })
}

fn of_route(route: &RouteSpec, new_member: &str) -> Vec<Attempt> {
    let last = match route.parameter() {
        None => "",
        Some("lease") => "77",
        Some("member" | "node") => "node-1",
        Some(_) if route.path.starts_with(LAB_PREFIX) => "ping",
        Some(_) => "a",
    };
    let (query, body) = route.route.schema().example;
    let target = match (route.method.as_str(), route.path) {
        ("POST", "/v1/members") => format!("/v1/members?url={new_member}"),
        _ => format!("{}{last}{query}", route.prefix()),
    };

    let mut targets = vec![target.clone()];
    for (name, value) in [("consistency", "stale"), ("consistency", "linearizable"), ("forward", "true")] {
        if route.query.iter().any(|parameter| parameter.name == name) {
            targets.push(format!("{target}{}{name}={value}", if target.contains('?') { '&' } else { '?' }));
        }
    }
    let level = route.terms.right;
    let attempts = targets.into_iter();
    attempts
        .map(|target| Attempt {
            method: route.method.clone(),
            target,
            level,
            is_grpc: false,
            body: body.into(),
        })
        .collect()
}

/// A response, as far as it has arrived.
#[derive(Clone, Debug, Default)]
pub struct Response {
    pub status: Option<u16>,
    /// With the trailers.
    pub headers: HeaderMap,
    pub body: Vec<u8>,
    has_ended: bool,
}

/// The requests of one caller. Their streams stay open until this is dropped.
pub struct Caller {
    pub name: &'static str,
    authorization: Option<String>,
    attempts: Vec<Attempt>,
    sent: Vec<(Attempt, Arc<Mutex<Response>>)>,
    tasks: JoinSet<()>,
}

impl Caller {
    pub fn new(name: &'static str, authorization: Option<String>, attempts: &[Attempt]) -> Self {
        Self { name, authorization, attempts: attempts.to_vec(), sent: Vec::new(), tasks: JoinSet::new() }
    }

    /// Begins all requests on a new connection. Returns false if the port is closed.
    pub async fn send_all(&mut self, port: u16) -> bool {
        let Ok(stream) = TcpStream::connect(("127.0.0.1", port)).await else { return false };
        // h2 ends a connection on which more small frames arrive at once than its window pays for.
        let handshake = h2::client::Builder::new().initial_connection_window_size(64 << 20).handshake(stream);
        let Ok((client, connection)) = handshake.await else { return false };
        self.tasks.spawn(async move { drop(connection.await) });

        for attempt in &self.attempts {
            let mut request = http::Request::builder()
                .method(&attempt.method)
                .uri(format!("http://127.0.0.1{}", attempt.target))
                .header(
                    "content-type",
                    if attempt.is_grpc { "application/grpc" } else { "application/json" },
                );
            if let Some(authorization) = &self.authorization {
                request = request.header("authorization", authorization);
            }
            let request = request.body(attempt.body.clone()).expect("a request");

            let response = Arc::<Mutex<Response>>::default();
            self.sent.push((attempt.clone(), response.clone()));
            let client = client.clone();
            self.tasks.spawn(async move {
                // The node may stop at any time.
                let _ = exchange(client, request, &response).await;
                response.lock().has_ended = true;
            });
        }
        true
    }

    /// Waits until each response has ended or has some data.
    pub async fn responses(&self) -> Vec<(&Attempt, Response)> {
        eventually(WAIT_TIMEOUT, || async {
            let waiting = self.sent.iter().find(|(_, response)| {
                let response = response.lock();
                !response.has_ended && response.body.is_empty()
            });
            waiting.map_or(Ok(()), |(attempt, _)| Err(format!("{} waits for {attempt:?}", self.name)))
        })
        .await;
        self.sent.iter().map(|(attempt, response)| (attempt, response.lock().clone())).collect()
    }
}

async fn exchange(
    client: SendRequest<Bytes>,
    request: http::Request<Bytes>,
    response: &Mutex<Response>,
) -> Result<(), h2::Error> {
    let (head, body) = request.into_parts();
    let (responding, mut sending) =
        client.ready().await?.send_request(http::Request::from_parts(head, ()), false)?;
    // A refusal may have closed the stream already.
    let _ = sending.send_data(body, true);

    let (head, mut body) = responding.await?.into_parts();
    *response.lock() =
        Response { status: Some(head.status.as_u16()), headers: head.headers, ..Response::default() };
    while let Some(data) = body.data().await.transpose()? {
        response.lock().body.extend_from_slice(&data);
        body.flow_control().release_capacity(data.len())?;
    }
    let trailers = body.trailers().await?;
    response.lock().headers.extend(trailers.unwrap_or_default());
    Ok(())
}
