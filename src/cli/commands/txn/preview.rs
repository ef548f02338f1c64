//! `bellwether txn --dry-run`: evaluates the conditions, and lists the keys that the chosen branch would change.
//!
//! The node gets no write, so it checks neither permissions nor leases, and may still refuse the transaction.

use std::collections::BTreeMap;

use bellwether_client::{Client, KeyRange, KeyValue, ReadOptions, Txn, Value, WriteOptions};
use bellwether_http::validate_txn;
use serde::Deserialize;
use serde_json::value::RawValue;

use super::conditions;
use crate::cli::connect::ranges::PAGE_ROWS;
use crate::cli::ui::output::{self, Format};
use crate::cli::ui::preview::Preview;
use crate::cli::ui::secrecy::Secrecy;
use crate::cli::{Exit, Failure};

#[derive(Default, Deserialize)]
#[serde(default)]
struct Request {
    r#if: Vec<Box<RawValue>>,
    then: Vec<Box<RawValue>>,
    r#else: Vec<Box<RawValue>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Operation {
    put: Option<String>,
    delete: Option<String>,
    delete_prefix: Option<String>,
}

fn invalid(error: impl std::fmt::Display) -> Failure {
    Failure::usage(format!("the transaction is invalid: {error}"))
}

pub(crate) async fn run(
    client: &Client,
    text: &str,
    format: Format,
    secrecy: Secrecy,
) -> Result<(), Failure> {
    validate_txn(text).map_err(invalid)?;
    let request: Request = serde_json::from_str(text).map_err(invalid)?;
    let mut holds = true;
    if !request.r#if.is_empty() {
        let only_conditions =
            serde_json::to_string(&BTreeMap::from([("if", &request.r#if)])).map_err(invalid)?;
        let reply =
            client.txn(&Txn::json(&only_conditions).map_err(invalid)?, &WriteOptions::default()).await?;
        holds = reply.succeeded;
        if !holds {
            conditions::failed(client, &request.r#if, &reply, secrecy).await.iter().for_each(output::note);
        }
    }

    let mut preview = Preview::new(format, secrecy);
    for operation in if holds { &request.then } else { &request.r#else } {
        add(client, operation, &mut preview).await?;
    }
    let summary = format!("{} would be written or deleted", output::keys(preview.count()));
    preview.end(summary)?;
    if holds { Ok(()) } else { Err(Failure::new(Exit::PreconditionFailed, "the conditions do not hold")) }
}

async fn add(client: &Client, json: &RawValue, preview: &mut Preview) -> Result<(), Failure> {
    let newest = ReadOptions::default();
    let deleted = match serde_json::from_str(json.get()).map_err(invalid)? {
        Operation { put: Some(key), .. } => {
            // A put has the fields of a listed key, apart from its name.
            let listed = format!("{{\"key\":\"k\",{}", &json.get()[1..]);
            let value = KeyValue::from_json(&listed).map_err(invalid)?.value;
            let present = client.get(&key, &newest).await?.map(|present| present.value);
            return preview.add_values(&key, present.as_ref().map(Value::as_bytes), Some(value.as_bytes()));
        }
        Operation { delete: Some(key), .. } => KeyRange::key(&key),
        Operation { delete_prefix: Some(prefix), .. } => KeyRange::prefix(&prefix),
        _ => return Ok(()),
    };

    preview.add_deletions(client.pages(&deleted, &newest).with_rows(PAGE_ROWS)).await
}
