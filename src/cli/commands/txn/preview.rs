//! `bellwether txn --dry-run`: evaluates the conditions, and lists the keys that the chosen branch would change.
//!
//! The node gets no write, so it checks neither permissions nor leases, and may still refuse the transaction.

use std::collections::BTreeSet;

use bellwether_client::{Client, KeyRange, KeyValue, ReadOptions, Txn, WriteOptions};
use serde::Deserialize;
use serde_json::value::RawValue;

use super::conditions;
use crate::cli::connect::ranges::PAGE_ROWS;
use crate::cli::ui::output::{self, Format, value_excerpt, value_excerpts};
use crate::cli::ui::preview::{Action, Difference, Preview};
use crate::cli::{Exit, Failure};

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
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
    get: Option<String>,
    get_prefix: Option<String>,
}

fn invalid(error: impl std::fmt::Display) -> Failure {
    Failure::usage(format!("the transaction is invalid: {error}"))
}

pub async fn run(client: &Client, text: &str, format: Format) -> Result<(), Failure> {
    let request: Request = serde_json::from_str(text).map_err(invalid)?;
    [&request.then, &request.r#else].into_iter().try_for_each(|branch| check(branch))?;
    let mut holds = true;
    if !request.r#if.is_empty() {
        let only_conditions =
            format!("{{\"if\":{}}}", serde_json::to_string(&request.r#if).map_err(invalid)?);
        let reply =
            client.txn(&Txn::json(&only_conditions).map_err(invalid)?, &WriteOptions::default()).await?;
        holds = reply.succeeded;
        if !holds {
            conditions::failed(client, &request.r#if, &reply).await.iter().for_each(output::note);
        }
    }

    let mut preview = Preview::new(format);
    for operation in if holds { &request.then } else { &request.r#else } {
        add(client, operation, &mut preview).await?;
    }
    let summary = format!("{} would be written or deleted", output::keys(preview.count()));
    preview.end(summary)?;
    if holds { Ok(()) } else { Err(Failure::new(Exit::PreconditionFailed, "the conditions do not hold")) }
}

/// Each operation must be of one kind, and no key that is put may be written again.
fn check(branch: &[Box<RawValue>]) -> Result<(), Failure> {
    let (mut put_keys, mut deleted, mut deleted_prefixes) = (BTreeSet::new(), Vec::new(), Vec::new());
    let twice = |key: &str| invalid(format_args!("it writes the key {key:?} twice"));
    for json in branch {
        let Operation { put, delete, delete_prefix, get, get_prefix } =
            serde_json::from_str(json.get()).map_err(invalid)?;
        if [&put, &delete, &delete_prefix, &get, &get_prefix].into_iter().flatten().count() != 1 {
            return Err(invalid(format_args!("{} is not one operation", output::excerpt(json.get()))));
        }
        if let Some(key) = put.and_then(|key| put_keys.replace(key)) {
            return Err(twice(&key));
        }
        deleted.extend(delete);
        deleted_prefixes.extend(delete_prefix);
    }

    let is_deleted = |key: &&String| {
        deleted.contains(key) || deleted_prefixes.iter().any(|prefix| key.starts_with(prefix))
    };
    put_keys.iter().find(is_deleted).map_or(Ok(()), |key| Err(twice(key)))
}

async fn add(client: &Client, json: &RawValue, preview: &mut Preview) -> Result<(), Failure> {
    let newest = ReadOptions { linearizable: true, ..ReadOptions::default() };
    let deleted = match serde_json::from_str(json.get()).map_err(invalid)? {
        Operation { put: Some(key), .. } => {
            // A put has the fields of a listed key, apart from its name.
            let listed = format!("{{\"key\":\"k\",{}", &json.get()[1..]);
            let value = KeyValue::from_json(&listed).map_err(invalid)?.value;
            let (action, from, to) = match client.get(&key, &newest).await? {
                None => (Action::Add, None, value_excerpt(&value)),
                Some(present) => {
                    let [from, to] = value_excerpts(&present.value, &value);
                    (Action::Change, Some(from), to)
                }
            };
            return preview.add(&Difference { action, key, from, to: Some(to), lease: None });
        }
        Operation { delete: Some(key), .. } => KeyRange::key(&key),
        Operation { delete_prefix: Some(prefix), .. } => KeyRange::prefix(&prefix),
        _ => return Ok(()),
    };

    let mut pages = client.pages(&deleted, &newest).with_rows(PAGE_ROWS).keys_only();
    while let Some(page) = pages.next().await? {
        page.entries.iter().try_for_each(|entry| preview.add(&Difference::deletion(&entry.key)))?;
    }
    Ok(())
}
