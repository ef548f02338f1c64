//! The JSON of a range that is sent while it is read.
//!
//! Each part of such a reply is a message of its own ([`crate::range`]), so each is converted alone. The strings are
//! joined into the one object that the whole message would give:
//!
//! ```text
//! {"header":{},"kvs":[A]}   {"kvs":[B]}   {"count":"2"}
//! {"header":{},"kvs":[A            ,B     ],"count":"2"}
//! ```

use std::sync::Arc;

use axum::body::Body;
use futures::StreamExt;

use super::json::{Converter, Method};
use crate::direct::PREFIX_BYTES;
use bellwether_api::memory::Budgets;

const ROWS_BEGIN: &str = r#"{"kvs":["#;
const ROWS_END: &str = "]}";

/// The body fails if the read does. The client then sees a reply that breaks off, and never a shorter list.
pub(crate) fn to_json(converter: Converter, method: Arc<Method>, parts: Body, budgets: Arc<Budgets>) -> Body {
    let texts = async_stream::stream! {
        let (mut parts, mut is_first) = (parts.into_data_stream(), true);
        while let Some(part) = parts.next().await {
            let part = if is_first { part?.slice(PREFIX_BYTES..) } else { part? };
            let json = converter.to_json(&method, part).await;
            let text = json.and_then(|json| joinable(&json, is_first));
            // The next step of the read waits for the same budget as its part did.
            let budget = if std::mem::take(&mut is_first) { &budgets.replies } else { &budgets.streams };
            let text = text.map(|text| budget.count(text.into()));
            yield text.ok_or_else(|| axum::Error::new("the service sent an invalid reply"));
        }
    };
    Body::from_stream(texts)
}

/// The fragment that one part's JSON contributes to the whole object. The first part has rows, and only the last has
/// none.
fn joinable(json: &str, is_first: bool) -> Option<String> {
    if is_first {
        return json.strip_suffix(ROWS_END).map(str::to_owned);
    }
    Some(match json.strip_prefix(ROWS_BEGIN) {
        Some(rows) => format!(",{}", rows.strip_suffix(ROWS_END)?),
        None if json == "{}" => ROWS_END.to_owned(),
        None => format!("],{}", json.strip_prefix('{')?),
    })
}
