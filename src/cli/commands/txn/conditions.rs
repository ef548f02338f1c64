//! Says which conditions of a transaction did not hold.
//!
//! The reply only says that one of them failed. But the store keeps its history, so the keys can be read as the
//! transaction saw them, whatever has changed since.

use std::cmp::Ordering;

use bellwether_client::{Client, KeyValue, LeaseId, OpReply, TxnReply};
use futures::future::join_all;
use serde::Deserialize;
use serde_json::value::RawValue;

use crate::cli::connect::best_effort;
use crate::cli::ui::output::value_excerpt;
use crate::cli::ui::secrecy::{HIDDEN, Secrecy};

/// A condition, as `POST /v1/txn` takes it.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Condition {
    key: String,
    is: Option<String>,
    exists: Option<bool>,
    revision: Option<u64>,
    create_revision: Option<u64>,
    version: Option<u64>,
    lease: Option<LeaseId>,
}

/// One line for each condition that did not hold. `conditions` are in JSON.
pub(crate) async fn failed(
    client: &Client,
    conditions: &[Box<RawValue>],
    reply: &TxnReply,
    secrecy: Secrecy,
) -> Vec<String> {
    let has_written =
        reply.results.iter().any(|result| matches!(result, OpReply::Put | OpReply::Deleted(1..)));
    let Some(revision) = reply.revision.map(|revision| revision - u64::from(has_written)) else {
        return Vec::new();
    };

    let explain = async |(number, json): (usize, &RawValue)| {
        let condition: Condition = serde_json::from_str(json.get()).ok()?;
        let found = best_effort::key_at(client, &condition.key, revision).await?;
        let why = condition.why_not(json.get(), found.as_ref(), secrecy)?;
        Some(format!("condition {number} does not hold: {:?} {why}", condition.key))
    };
    let numbered = (1..).zip(conditions.iter().map(Box::as_ref));
    join_all(numbered.map(explain)).await.into_iter().flatten().collect()
}

impl Condition {
    /// Returns `None` if the condition holds. The numbers of a missing key are 0.
    fn why_not(&self, json: &str, found: Option<&KeyValue>, secrecy: Secrecy) -> Option<String> {
        let number = |name: &str, wanted: u64, of: fn(&KeyValue) -> u64| {
            let has = found.map_or(0, of);
            (has.cmp(&wanted), format!("has {name} {has}"), wanted.to_string())
        };
        // The fields of a value are those of a key in a list.
        let value = KeyValue::from_json(json).ok().map(|wanted| wanted.value);

        let (order, has, wanted) = match (self, value) {
            (Self { exists: Some(exists), .. }, _) if *exists == found.is_some() => return None,
            (Self { exists: Some(false), .. }, _) => return Some("exists".to_owned()),
            (Self { exists: Some(true), .. }, _) => return Some(MISSING.to_owned()),
            (Self { revision: Some(wanted), .. }, _) => number("revision", *wanted, |key| key.revision),
            (Self { version: Some(wanted), .. }, _) => number("version", *wanted, |key| key.version),
            (Self { create_revision: Some(wanted), .. }, _) => {
                number("create revision", *wanted, |key| key.create_revision)
            }
            (_, Some(wanted)) => {
                let Some(KeyValue { value, .. }) = found else { return Some(MISSING.to_owned()) };
                let is_hidden =
                    secrecy.mask(&self.key, [value, &wanted].map(|it| Some(it.as_bytes()))).is_some();
                let shown = |value| if is_hidden { HIDDEN.to_owned() } else { value_excerpt(value) };
                (
                    value.as_bytes().cmp(wanted.as_bytes()),
                    format!("has the value {}", shown(value)),
                    shown(&wanted),
                )
            }
            (Self { lease: wanted, .. }, None) => {
                let has = found.and_then(|key| key.lease);
                let shown =
                    |lease: Option<LeaseId>| lease.map_or("none".to_owned(), |lease| lease.to_string());
                (has.cmp(wanted), format!("has the lease {}", shown(has)), shown(*wanted))
            }
        };

        let (holds, needs) = match self.is.as_deref() {
            Some("!=") => (order != Ordering::Equal, "another than "),
            Some("<") => (order == Ordering::Less, "less than "),
            Some(">") => (order == Ordering::Greater, "more than "),
            _ => (order == Ordering::Equal, ""),
        };
        let has = if found.is_some() { &has } else { MISSING };
        (!holds).then(|| format!("{has}, but the condition needs {needs}{wanted}"))
    }
}

const MISSING: &str = "does not exist";
