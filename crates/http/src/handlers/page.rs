//! The page at `/`: static files that are part of this program.
//!
//! Browsers fetch only the index at each visit. It names every other file with a hash of its content, as in
//! `ui/main.js?v=HASH`, and has an import map that does the same for imports. A node lets browsers keep a file only if
//! the hash is right, because during an upgrade, a load balancer may have taken the index from another version.

use std::collections::BTreeMap;
use std::io::Write;
use std::sync::LazyLock;

use aws_lc_rs::digest::{SHA256, digest};
use axum::body::Body;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use http::{HeaderValue, Response, StatusCode, header};
use serde_json::json;

use crate::reply::error::{ApiError, ApiResult};
use crate::reply::memory::Constant;
use crate::request::{Request, media, params};
use crate::{reply, web};

/// Not a file: the recording is built from the other files. A page that saves a recording adds the events.
const RECORDING: &str = "recording.html";

static HOME: LazyLock<Asset> = LazyLock::new(|| Asset::index("./ui/"));
static RECORDING_PAGE: LazyLock<Asset> = LazyLock::new(|| Asset::new(RECORDING, web::recording("").into()));
static FILES: LazyLock<BTreeMap<&str, Asset>> = LazyLock::new(|| {
    let asset = |name| match name {
        web::INDEX => Asset::index("./"),
        _ => Asset::new(name, source(name).into()),
    };
    web::names().map(|name| (name, asset(name))).collect()
});

/// The page for browsers, and a few lines of text for all other clients.
pub(crate) fn home(request: &Request<'_>) -> ApiResult {
    if media::accepts(request.headers, "text/html") {
        return Ok(HOME.reply(request));
    }
    let name = &request.session.config().name;
    Ok(reply::text(
        StatusCode::OK,
        format!(
            "This is {name}, a node of Bellwether: a replicated key-value store.\n\n\
             /                    in a browser: the cluster and its keys\n\
             /status              the role of this node, the leader and the keys\n\
             /key/name            the value of a key; PUT and DELETE change it\n\
             /v1/keys?prefix=     a range of keys\n\n\
             docs/reference/http-api.md in the source code describes all requests. Clients of etcd can use this address, too.\n"
        ),
    ))
}

pub(crate) fn file(request: &Request<'_>) -> ApiResult {
    let asset = match request.raw_name() {
        RECORDING => &RECORDING_PAGE,
        name => FILES.get(name).ok_or_else(|| ApiError::no_route("/ui/"))?,
    };
    Ok(asset.reply(request))
}

struct Asset {
    media_type: HeaderValue,
    policy: HeaderValue,
    hash: String,
    plain: Bytes,
    gzipped: Bytes,
}

impl Asset {
    fn new(name: &str, plain: Bytes) -> Self {
        let media_type = HeaderValue::from_static(match name.rsplit('.').next() {
            Some("html") => "text/html; charset=utf-8",
            Some("css") => "text/css; charset=utf-8",
            _ => "text/javascript; charset=utf-8",
        });
        let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
        let gzipped = encoder.write_all(&plain).and_then(|()| encoder.finish()).expect("it writes to memory");
        Self { media_type, policy: policy("'self'"), hash: hash(&plain), plain, gzipped: gzipped.into() }
    }

    /// `base` leads from the index to the other files. It is relative, because a proxy may add a path.
    fn index(base: &str) -> Self {
        const MAIN_SCRIPT: &str = r#"<script type="module""#;
        let mut page = String::from_utf8_lossy(source(web::INDEX)).into_owned();
        assert!(page.contains(MAIN_SCRIPT), "the import map needs its place");

        let mut imports = BTreeMap::new();
        for name in web::names() {
            let url = format!("{base}{name}?{}={}", params::CONTENT_HASH.name, hash(source(name)));
            page = page.replace(&format!(r#""ui/{name}""#), &format!(r#""{url}""#));
            imports.insert(format!("{base}{name}"), url);
        }

        let map = json!({ "imports": imports }).to_string();
        let page = page.replacen(
            MAIN_SCRIPT,
            &format!(r#"<script type="importmap">{map}</script>{MAIN_SCRIPT}"#),
            1,
        );
        let scripts = format!("'self' 'sha256-{}'", BASE64_STANDARD.encode(digest(&SHA256, map.as_bytes())));
        Self { policy: policy(&scripts), ..Self::new(web::INDEX, page.into()) }
    }

    fn reply(&self, request: &Request<'_>) -> Response<Body> {
        let is_gzipped = media::accepts_gzip(request.headers);
        let body = if is_gzipped { &self.gzipped } else { &self.plain };
        let is_immutable = request.all(params::CONTENT_HASH) == [self.hash.as_str()];
        let caching = if is_immutable { "max-age=31536000, immutable" } else { "no-cache" };

        let mut response = reply::bytes(StatusCode::OK, self.media_type.clone(), body.clone());
        response.extensions_mut().insert(Constant);
        let headers = response.headers_mut();
        headers.insert(header::CONTENT_SECURITY_POLICY, self.policy.clone());
        headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
        headers.insert(header::CACHE_CONTROL, HeaderValue::from_static(caching));
        headers.insert(header::VARY, HeaderValue::from_static("Accept-Encoding"));
        if is_gzipped {
            headers.insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
        }
        response
    }
}

fn source(name: &str) -> &'static [u8] {
    web::file(name).expect("one of the page's files")
}

fn hash(content: &[u8]) -> String {
    blake3::hash(content).to_hex()[..16].to_owned()
}

/// The content security policy: the page runs only these scripts, and may connect to all members.
fn policy(scripts: &str) -> HeaderValue {
    let policy = format!(
        "default-src 'none'; script-src {scripts}; style-src 'self'; img-src 'self' data:; \
         connect-src 'self' http: https:; base-uri 'none'; form-action 'none'; frame-ancestors 'none'"
    );
    HeaderValue::try_from(policy).expect("ASCII")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Users do not open a page twice that takes long to load.
    #[test]
    fn a_first_visit_transfers_little() {
        let bytes: usize = FILES.values().map(|file| file.gzipped.len()).sum();
        assert!((1000..=200 * 1024).contains(&bytes), "{bytes} bytes");
    }
}
