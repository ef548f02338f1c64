//! The HTTP server of the page. It shares the grader's thread, because it uses the cluster.

use std::convert::Infallible;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use http::header::{CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE, HOST, X_CONTENT_TYPE_OPTIONS};
use http::{Method, Request, Response, StatusCode};
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use serde_json::json;
use tokio::net::TcpListener;

use super::state::State;
use super::{Files, Live};

const PAGE: &str = "student/index.html";
const JSON: &str = "application/json";
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src data:; connect-src 'self'; \
                      base-uri 'none'; form-action 'none'; frame-ancestors 'none'";
const MAX_BODY_BYTES: usize = 16 * 1024;
/// A browser opens six connections.
const MAX_CONNECTIONS: usize = 64;
/// The pause after a failed attempt to accept.
const ACCEPT_RETRY_INTERVAL: Duration = Duration::from_millis(10);

pub(crate) async fn serve(live: &Live<'_>, listener: &TcpListener, files: Files) -> Infallible {
    let mut connections = FuturesUnordered::new();
    loop {
        tokio::select! { biased;
            // An error only means that the browser has gone.
            Some(_) = connections.next() => {}
            accepted = listener.accept(), if connections.len() < MAX_CONNECTIONS => match accepted {
                Ok((stream, _)) => {
                    let service = service_fn(move |request| async move {
                        Ok::<_, Infallible>(handle(live, files, request).await)
                    });
                    connections.push(http1::Builder::new().serve_connection(TokioIo::new(stream), service));
                }
                Err(_) => tokio::time::sleep(ACCEPT_RETRY_INTERVAL).await,
            },
        }
    }
}

async fn handle(live: &Live<'_>, files: Files, request: Request<Incoming>) -> Response<Full<Bytes>> {
    let header = |name| request.headers().get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
    // Another site could point a name of its own at this machine, and it cannot send JSON without asking first.
    let host = header(HOST).split(':').next().unwrap_or_default();
    if !matches!(host, "localhost" | "127.0.0.1") {
        return error(StatusCode::FORBIDDEN, "open this page as localhost or 127.0.0.1");
    }

    match (request.method(), request.uri().path()) {
        (&Method::GET, "/") => file(files, PAGE),
        (&Method::GET, "/state") => {
            let first = request.uri().query().and_then(|query| query.strip_prefix("from=")?.parse().ok());
            reply(StatusCode::OK, JSON, json!(State::of(live.cluster, first.unwrap_or(0))).to_string())
        }
        (&Method::GET, path) if let Some(name) = path.strip_prefix("/output/") => output(live, name),
        (&Method::POST, "/action") if header(CONTENT_TYPE) == JSON => {
            match perform(live, request.into_body()).await {
                Ok(lines) => reply(StatusCode::OK, JSON, json!({"lines": lines}).to_string()),
                Err(why) => error(StatusCode::BAD_REQUEST, &why),
            }
        }
        (&Method::POST, "/action") => {
            error(StatusCode::UNSUPPORTED_MEDIA_TYPE, "the body must be application/json")
        }
        (&Method::GET, path) if let Some(name) = path.strip_prefix("/ui/") => file(files, name),
        _ => {
            error(StatusCode::NOT_FOUND, "this is the page's port; the nodes have the three ports before it")
        }
    }
}

async fn perform(live: &Live<'_>, body: Incoming) -> Result<Vec<String>, String> {
    let body = Limited::new(body, MAX_BODY_BYTES).collect().await.map_err(|error| error.to_string())?;
    live.perform(serde_json::from_slice(&body.to_bytes()).map_err(|error| error.to_string())?).await
}

fn output(live: &Live<'_>, node_name: &str) -> Response<Full<Bytes>> {
    match live.cluster.all().into_iter().find(|node| super::name(*node) == node_name) {
        Some(node) => reply(
            StatusCode::OK,
            "text/plain; charset=utf-8",
            live.cluster.log_since(node, Duration::ZERO).text(),
        ),
        None => error(StatusCode::NOT_FOUND, "no such node"),
    }
}

fn file(files: Files, name: &str) -> Response<Full<Bytes>> {
    let kind = match name.rsplit('.').next() {
        Some("html") => "text/html; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        _ => "text/javascript; charset=utf-8",
    };
    files(name).map_or_else(
        || error(StatusCode::NOT_FOUND, "no such file"),
        |bytes| reply(StatusCode::OK, kind, bytes),
    )
}

fn error(status: StatusCode, why: &str) -> Response<Full<Bytes>> {
    reply(status, JSON, json!({"error": why}).to_string())
}

fn reply(status: StatusCode, kind: &'static str, body: impl Into<Bytes>) -> Response<Full<Bytes>> {
    let response =
        Response::builder().status(status).header(CONTENT_TYPE, kind).header(CACHE_CONTROL, "no-cache");
    let response = response.header(CONTENT_SECURITY_POLICY, POLICY).header(X_CONTENT_TYPE_OPTIONS, "nosniff");
    response.body(Full::new(body.into())).expect("the headers are valid")
}
