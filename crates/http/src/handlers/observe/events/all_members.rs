//! `GET /v1/events?members=all`: the streams of all members in one, because a browser opens only six connections to
//! one address. Each event keeps its data, and is wrapped in an event `member` that names its source.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::stream::{AbortHandle, SelectAll, abortable};
use futures::{Stream, StreamExt};
use serde::Serialize;
use serde_json::json;
use serde_json::value::RawValue;
use tokio::time::{MissedTickBehavior, interval, sleep, timeout};

use crate::relay;
use crate::reply::events as sse;
use bellwether_node::{RelayError, Session};

/// The time between two polls of the membership, and between two attempts to reach a member.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// A member sends its state twice a second. Connecting at the highest supported RTT takes less than this, too.
const IDLE_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Wrapped<'a, T> {
    node_id: &'a str,
    event: &'a str,
    data: T,
}

/// Ends with this node's own stream: when the client loses its permission, or the node stops.
pub(crate) fn listen(session: Session) -> impl Stream<Item = Vec<u8>> + Send {
    async_stream::stream! {
        let own_name = session.config().name.to_string();
        let mut own = Box::pin(super::listen(session.clone()));
        let (mut others, mut followed) = (SelectAll::new(), BTreeMap::<String, AbortHandle>::new());
        let mut ticks = interval(POLL_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! { biased;
                _ = ticks.tick() => {
                    let names = session.status().members.into_iter().map(|member| member.name.to_string());
                    let names: BTreeSet<String> = names.filter(|name| *name != own_name).collect();
                    followed.extract_if(.., |name, _| !names.contains(name)).for_each(|(_, left)| left.abort());
                    for name in names {
                        followed.entry(name.clone()).or_insert_with(|| {
                            let (events, handle) = abortable(follow(session.clone(), name).boxed());
                            others.push(events);
                            handle
                        });
                    }
                }
                text = own.next() => match text {
                    Some(mut text) => yield wrap(&own_name, &mut text),
                    None => return,
                },
                Some(text) = others.next() => yield text,
            }
        }
    }
}

/// The wrapped events of another member, and an event `gone` after each attempt that fails.
fn follow(session: Session, name: String) -> impl Stream<Item = Vec<u8>> + Send {
    async_stream::stream! {
        let silent = || RelayError::Broken(format!("it has sent nothing for {IDLE_TIMEOUT:?}"));
        loop {
            let opened = timeout(IDLE_TIMEOUT, relay::begin(&session, &name, "/v1/events")).await;
            let error = match opened.unwrap_or_else(|_| Err(silent())) {
                Err(error) => error,
                Ok(mut chunks) => {
                    let mut received = Vec::new();
                    loop {
                        match timeout(IDLE_TIMEOUT, chunks.next()).await {
                            Ok(Some(Ok(chunk))) => received.extend_from_slice(&chunk),
                            Ok(Some(Err(why))) => break RelayError::Broken(why),
                            Ok(None) => break RelayError::Broken("it has ended its stream".to_owned()),
                            Err(_) => break silent(),
                        }
                        yield wrap(&name, &mut received);
                    }
                }
            };

            let data = json!({"why": error.to_string()});
            let mut text = Vec::new();
            sse::write(&mut text, "member", &Wrapped { node_id: &name, event: "gone", data });
            yield text;
            sleep(POLL_INTERVAL).await;
        }
    }
}

/// Takes the complete events out of `received`. Each has a line for its name and one for its data.
fn wrap(node_id: &str, received: &mut Vec<u8>) -> Vec<u8> {
    let complete = received.windows(2).rposition(|pair| pair == b"\n\n").map_or(0, |at| at + 2);
    let mut text = Vec::new();
    for block in String::from_utf8_lossy(&received[..complete]).split("\n\n") {
        let parts = block.strip_prefix("event: ").and_then(|rest| rest.split_once("\ndata: "));
        if let Some((event, Ok(data))) =
            parts.map(|(event, data)| (event, serde_json::from_str::<&RawValue>(data)))
        {
            sse::write(&mut text, "member", &Wrapped { node_id, event, data });
        }
    }
    received.drain(..complete);
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_event_that_arrives_in_pieces_is_wrapped_once_it_is_whole() {
        let mut received = b"event: told\ndata: {\"ms\":1}\n\nevent: node\nda".to_vec();
        let wrapped = |event: &str, data: &str| {
            format!("event: member\ndata: {{\"nodeId\":\"b\",\"event\":\"{event}\",\"data\":{data}}}\n\n")
                .into_bytes()
        };
        assert_eq!(wrap("b", &mut received), wrapped("told", r#"{"ms":1}"#));
        received.extend_from_slice(b"ta: 2\n\n");
        assert_eq!(wrap("b", &mut received), wrapped("node", "2"));
        assert!(received.is_empty());
    }
}
