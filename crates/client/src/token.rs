//! Renews the token of a login before it expires.
//!
//! A token lives as long as it is used, but a node knows only its own requests, and forgets them when it restarts. A
//! token that was made a moment ago is valid on all nodes. So a client exchanges its token before its first request,
//! and from then on in the background.

use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use http::{HeaderValue, StatusCode};
use serde::Deserialize;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::{Instant, timeout_at};

use crate::client::{CALL_TIMEOUT, lock};
use crate::jitter::jittered;
use crate::transport::{RawRequest, Transport};
use crate::{Error, reply};

/// The pause after an attempt at which some node could not answer.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// The pause if no node renews this token, because it is of another kind.
const IDLE_INTERVAL: Duration = Duration::from_secs(60);

/// A callback that receives the old token and the new one.
pub(crate) type OnRenewal = Box<dyn Fn(&str, &str) + Send + Sync>;

pub(crate) struct Token {
    current: Mutex<String>,
    /// The task ends with its runtime, so a request on another runtime starts it again.
    renewer: tokio::sync::Mutex<Option<JoinHandle<()>>>,
    pub on_renewal: Mutex<Option<OnRenewal>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Renewed {
    token: String,
    renew_after_ms: u64,
}

impl Token {
    pub(crate) fn new(token: &str) -> Result<Self, Error> {
        bearer(token).ok_or_else(|| Error::invalid("the token has a character that no header can have"))?;
        Ok(Self {
            current: Mutex::new(token.to_owned()),
            renewer: Default::default(),
            on_renewal: Mutex::default(),
        })
    }

    pub(crate) fn header(&self) -> Option<HeaderValue> {
        bearer(&lock(&self.current))
    }

    /// Renews the token now and from now on, unless that already happens. `anonymous` has no login of its own.
    pub(crate) async fn keep_fresh(self: &Arc<Self>, anonymous: Transport, endpoints: &[String]) {
        let mut renewer = self.renewer.lock().await;
        if renewer.as_ref().is_none_or(JoinHandle::is_finished) {
            let pause = self.renew(&anonymous, endpoints).await;
            *renewer =
                Some(tokio::spawn(keep_renewing(Arc::downgrade(self), anonymous, endpoints.to_vec(), pause)));
        }
    }

    /// Returns the pause until the next renewal. Asks all nodes, because perhaps only one still accepts the token.
    async fn renew(&self, anonymous: &Transport, endpoints: &[String]) -> Duration {
        let old = lock(&self.current).clone();
        let request = RawRequest {
            headers: vec![("authorization", format!("Bearer {old}"))],
            ..RawRequest::get("/v1/token")
        };
        let mut asked = JoinSet::new();
        for endpoint in endpoints {
            let (transport, endpoint, request) = (anonymous.clone(), endpoint.clone(), request.clone());
            asked.spawn(async move { transport.send_hedged(&endpoint, &request, CALL_TIMEOUT).await.ok() });
        }

        let mut answers = 0;
        let mut deadline = Instant::now() + CALL_TIMEOUT;
        while let Ok(Some(response)) = timeout_at(deadline, asked.join_next()).await {
            let Ok(Some(response)) = response else { continue };
            deadline = deadline.min(Instant::now() + anonymous.overdue_after());
            answers += usize::from(
                !response.status().is_server_error() && response.status() != StatusCode::TOO_MANY_REQUESTS,
            );
            let Ok(Renewed { token, renew_after_ms }) = reply::parse(&response) else { continue };
            if token != old {
                lock(&self.current).clone_from(&token);
                lock(&self.on_renewal).iter().for_each(|notify| notify(&old, &token));
            }
            return Duration::from_millis(renew_after_ms.max(1));
        }
        if answers > endpoints.len() / 2 { IDLE_INTERVAL } else { jittered(RETRY_INTERVAL) }
    }
}

async fn keep_renewing(
    token: Weak<Token>,
    anonymous: Transport,
    endpoints: Vec<String>,
    mut pause: Duration,
) {
    loop {
        tokio::time::sleep(pause).await;
        let Some(token) = token.upgrade() else { return };
        pause = token.renew(&anonymous, &endpoints).await;
    }
}

fn bearer(token: &str) -> Option<HeaderValue> {
    let mut header = HeaderValue::from_str(&format!("Bearer {token}")).ok()?;
    header.set_sensitive(true);
    Some(header)
}
