//! The Watch service: requests create and cancel watches, and responses report events.
//!
//! A client's login is checked for each watch that it creates, because a stream may outlive its token. If the
//! login is not valid, the response says so, and the stream and its other watches go on.
//!
//! Each stream has one task, which reads the requests and writes the responses. While a client does not read, its
//! task is blocked, and no events are buffered for it: see the node's `watch`. The events arrive encoded, and all
//! clients that watch the same keys share them. So the response is a type of our own ([`Response`]), which on the
//! wire is the same as etcd's.

use std::collections::BTreeSet;

use axum::body::Body;
use axum::extract::State;
use bytes::Bytes;
use futures::Stream;
use tonic::{Request, Status, Streaming};

use super::error::code_name;
use super::long_calls::ResponseStream;
use super::streaming::{self, Framing};
use super::{Api, Refused, RpcResult};
use bellwether_api::credentials::OwnedHead;
use bellwether_base::error::Error;
use bellwether_base::types::Revision;
use bellwether_etcd_api::etcdserverpb::watch_create_request::FilterType;
use bellwether_etcd_api::etcdserverpb::watch_request::RequestUnion;
use bellwether_etcd_api::etcdserverpb::{ResponseHeader, WatchCreateRequest, WatchRequest};
use bellwether_node::session::ops::KeyRange;
use bellwether_node::session::{WatchEvent, Watches};
use bellwether_node::{CreatedWatch, Delivery, RefusedWatch, Subject, WatchEndReason, WatchSpec};

/// A response with more bytes is cut into fragments if its client can join them. This is the size that etcd
/// allows a request.
const FRAGMENT_BYTES: usize = 2 << 20;
/// The id in a response that concerns no watch, or all watches of a stream.
const NO_WATCH: i64 = -1;

/// `etcdserverpb.WatchResponse`, with events that are already encoded.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Response {
    #[prost(message, optional, tag = "1")]
    header: Option<ResponseHeader>,
    #[prost(int64, tag = "2")]
    watch_id: i64,
    #[prost(bool, tag = "3")]
    created: bool,
    #[prost(bool, tag = "4")]
    canceled: bool,
    #[prost(int64, tag = "5")]
    compact_revision: i64,
    #[prost(string, tag = "6")]
    cancel_reason: String,
    #[prost(bool, tag = "7")]
    fragment: bool,
    #[prost(bytes = "bytes", repeated, tag = "11")]
    events: Vec<Bytes>,
}

/// The generated service would encode the events again for each watcher.
pub(crate) async fn serve(State(api): State<Api>, request: http::Request<Body>) -> http::Response<Body> {
    streaming::serve(api, request, Framing::Batched, open).await
}

async fn open(api: Api, request: Request<Streaming<WatchRequest>>) -> RpcResult<ResponseStream<Response>> {
    // A refusal at this point is an error of the call, not of the stream.
    let watches = api.session.watch(api.timeout()).await.map_err(|error| Refused::from(error).in_stream())?;
    let head = OwnedHead::of(&request);
    let call = |api, requests| WatchCall { api, head, watches, requests, fragmented: BTreeSet::new() }.run();
    api.stream(request, call).await
}

/// One stream, with its watches.
struct WatchCall {
    api: Api,
    /// The client's credentials.
    head: OwnedHead,
    watches: Watches,
    requests: Streaming<WatchRequest>,
    /// Watches whose responses may be cut into fragments.
    fragmented: BTreeSet<i64>,
}

impl WatchCall {
    fn run(mut self) -> impl Stream<Item = Result<Response, Status>> + Send {
        async_stream::stream! {
            // A client that sends no more requests may continue to listen.
            let mut has_more_requests = true;
            loop {
                let responses = tokio::select! { biased;
                    request = self.requests.message(), if has_more_requests => match request {
                        Ok(Some(request)) => Ok(self.handle_request(request).await),
                        Ok(None) => {
                            has_more_requests = false;
                            Ok(Vec::new())
                        }
                        Err(status) => Err(status),
                    },
                    delivery = self.watches.next() => match delivery {
                        Ok(WatchEvent::Delivery(delivery)) => Ok(self.responses_for(delivery)),
                        Ok(WatchEvent::Forbidden { id, why }) => Ok(vec![self.forbidden(id, why)]),
                        Err(why) => Err(ended(why)),
                    },
                };
                match responses {
                    Ok(responses) => for response in responses {
                        yield Ok(response);
                    },
                    Err(status) => {
                        yield Err(status);
                        return;
                    }
                }
            }
        }
    }

    async fn handle_request(&mut self, request: WatchRequest) -> Vec<Response> {
        match request.request_union {
            Some(RequestUnion::CreateRequest(request)) => {
                let fragmented = request.fragment;
                vec![match self.create(request).await {
                    Ok(CreatedWatch { id: watch_id, revision }) => {
                        if fragmented {
                            self.fragmented.insert(watch_id);
                        }
                        Response { watch_id, created: true, ..self.response(revision) }
                    }
                    Err(NotCreated(cancel_reason)) => Response {
                        watch_id: NO_WATCH,
                        created: true,
                        canceled: true,
                        cancel_reason,
                        ..self.response(self.watches.revision())
                    },
                }]
            }
            Some(RequestUnion::CancelRequest(request)) => {
                let watch_id = request.watch_id;
                if !self.watches.cancel(watch_id) {
                    return Vec::new();
                }
                self.fragmented.remove(&watch_id);
                vec![Response { watch_id, canceled: true, ..self.response(self.watches.revision()) }]
            }
            Some(RequestUnion::ProgressRequest(_)) => {
                self.watches.ask_progress();
                Vec::new()
            }
            None => Vec::new(),
        }
    }

    async fn create(&mut self, request: WatchCreateRequest) -> Result<CreatedWatch, NotCreated> {
        let spec = spec_of(request)?;
        let api = self.api.reidentify(&self.head).await?;
        Ok(self.watches.create(&api.session, spec)??)
    }

    fn responses_for(&mut self, delivery: Delivery) -> Vec<Response> {
        match delivery {
            Delivery::Events { id, events, revision, lags } => {
                let revision = if lags { self.watches.revision() } else { revision };
                let whole = Response { watch_id: id, events, ..self.response(revision) };
                if self.fragmented.contains(&id) { fragments(whole, FRAGMENT_BYTES) } else { vec![whole] }
            }
            Delivery::Progress { id, revision } => {
                vec![Response { watch_id: id.unwrap_or(NO_WATCH), ..self.response(revision) }]
            }
            Delivery::Compacted { id, oldest } => {
                self.fragmented.remove(&id);
                vec![Response {
                    watch_id: id,
                    canceled: true,
                    compact_revision: oldest.cast_signed(),
                    cancel_reason: Refused::Compacted.to_string(),
                    ..self.response(self.watches.revision())
                }]
            }
        }
    }

    /// Ends a watch whose user may no longer read its keys.
    fn forbidden(&mut self, watch_id: i64, why: Error) -> Response {
        self.fragmented.remove(&watch_id);
        let NotCreated(cancel_reason) = why.into();
        Response { watch_id, canceled: true, cancel_reason, ..self.response(self.watches.revision()) }
    }

    fn response(&self, revision: Revision) -> Response {
        Response { header: self.api.header(revision), ..Response::default() }
    }
}

fn ended(why: WatchEndReason) -> Status {
    match why {
        WatchEndReason::Stopping => Refused::Other(Error::Stopping).into(),
        // Not data loss, as in other calls: clients would give up, although another member can continue this
        // watch.
        WatchEndReason::StateDiffers => Status::unavailable("etcdserver: corrupt cluster"),
        // Clients open the stream again with their credentials, and miss no event.
        WatchEndReason::LoggedOut => Status::unavailable("etcdserver: authentication was turned on: log in"),
    }
}

/// etcd's message for a watch that was refused or ended.
#[derive(Debug, PartialEq)]
struct NotCreated(String);

impl From<Refused> for NotCreated {
    fn from(refused: Refused) -> Self {
        // The text is what Go prints for the error of a call, because etcd's clients recognize the error by
        // this text.
        let status = Status::from(refused);
        Self(format!("rpc error: code = {} desc = {}", code_name(&status), status.message()))
    }
}

impl From<Error> for NotCreated {
    fn from(error: Error) -> Self {
        Refused::from(error).into()
    }
}

impl From<RefusedWatch> for NotCreated {
    fn from(refused: RefusedWatch) -> Self {
        Self(match refused {
            RefusedWatch::NoKeys => "mvcc: watcher range is empty".to_owned(),
            RefusedWatch::DuplicateId => "mvcc: duplicate watch ID provided on the WatchStream".to_owned(),
            // etcd has no such limits.
            other => format!("etcdserver: too many requests: {other}"),
        })
    }
}

fn spec_of(request: WatchCreateRequest) -> Result<WatchSpec, NotCreated> {
    if request.start_revision < 0 {
        return Err(NotCreated(Refused::Compacted.to_string()));
    }
    // An empty key means the smallest key, as in etcd.
    let key = if request.key.is_empty() { Bytes::from_static(&[0]) } else { request.key.clone() };
    let range = KeyRange::of_request(&key, &request.range_end);
    let filtered = |filter: FilterType| request.filters().any(|other| other == filter);
    let subject = Subject {
        range,
        puts: !filtered(FilterType::Noput),
        deletes: !filtered(FilterType::Nodelete),
        previous: request.prev_kv,
    };
    let start = u64::try_from(request.start_revision).ok().filter(|start| *start > 0);
    let id = (request.watch_id != 0).then_some(request.watch_id);
    Ok(WatchSpec { id, subject, start, progress: request.progress_notify })
}

/// Cuts a response between events into pieces of up to `most` bytes. A longer event becomes a piece of its
/// own.
fn fragments(whole: Response, most: usize) -> Vec<Response> {
    let mut pieces = Vec::new();
    let mut events = Vec::new();
    let mut bytes = 0;
    for event in &whole.events {
        if bytes + event.len() > most && !events.is_empty() {
            let events = std::mem::take(&mut events);
            bytes = 0;
            pieces.push(Response { events, fragment: true, ..head(&whole) });
        }
        bytes += event.len();
        events.push(event.clone());
    }
    pieces.push(Response { events, ..head(&whole) });
    pieces
}

/// The response without its events.
fn head(response: &Response) -> Response {
    let Response { header, watch_id, .. } = response;
    Response { header: *header, watch_id: *watch_id, ..Response::default() }
}
